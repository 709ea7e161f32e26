// Deleting any object: a dry run, a confirmation that says what else goes, and what became of it.

import { button, confirm, confirmByName, runTask } from "./actions.js";
import { json, may, pause, request, warningsOf } from "./api.js";
import { dataOf } from "./deletion-data.js";
import { h } from "./dom.js";
import { apiPath, qualified } from "./kinds.js";

const MAX_RELEASES = 50;
// How long a deletion is followed before it is reported as unfinished.
const CHECKS = 10;
const CHECK_PAUSE_MS = 500;
const FINALIZERS = { "kubernetes.io/pvc-protection": "no Pod uses it", "kubernetes.io/pv-protection": "its claim is deleted" };

// The paths of the objects whose confirmation is being prepared, or is open.
const asking = new Set();

// The uid spares an object that has taken the name meanwhile. Without a policy, a Job's Pods would stay.
const send = (path, uid, more) => request(path, {
  method: "DELETE",
  body: { apiVersion: "v1", kind: "DeleteOptions", preconditions: { uid }, propagationPolicy: "Background", ...more },
});

// Only the releases of the object's namespace are searched.
async function releaseNotes({ namespace, uid }) {
  if (!namespace) return ["Whether it belongs to a release is not checked, because it has no namespace."];
  const path = `/barque/v1/releases/${encodeURIComponent(namespace)}`;
  try {
    const newest = new Map((await json(path)).items.map(({ name, revision }) => [name, revision]));
    if (newest.size > MAX_RELEASES) throw new Error(`the namespace has more than ${MAX_RELEASES}`);
    const revisions = await Promise.all([...newest].map(([name, revision]) => json(`${path}/${encodeURIComponent(name)}?revision=${revision}`)));
    return revisions.filter(({ objects }) => objects.some((member) => member.applied && member.uid === uid))
      .map(({ name }) => `It belongs to the release ${namespace}/${name}, whose next apply creates it again.`);
  } catch (error) {
    return [`Whether it belongs to a release cannot be told: ${error.message}.`];
  }
}

function ownerNotes({ annotations, ownerReferences, deletionTimestamp }) {
  const controller = ownerReferences?.find((owner) => owner.controller);
  const chart = annotations?.["meta.helm.sh/release-name"];
  return [
    controller && `${controller.kind} ${controller.name} controls it, and may create it again at once.`,
    chart && `It belongs to Helm's release ${chart}.`,
    deletionTimestamp && "It is already Terminating.",
  ].filter(Boolean);
}

// Resolves to the object's uid if the user agrees.
async function ask(title, kind, metadata) {
  const path = apiPath(kind, metadata);
  const object = await json(path);
  const uid = metadata.uid ?? object.metadata.uid;
  const warnings = warningsOf(await send(path, uid, { dryRun: ["All"] }));
  const [data, releases] = await Promise.all([dataOf(kind, object), releaseNotes(object.metadata)]);
  const notes = [
    [...ownerNotes(object.metadata), ...releases].map((note) => h("p", { class: "prose" }, note)),
    warnings.map((warning) => h("p", { class: "warn prose" }, `Warning: ${warning}`)),
  ];
  if (data.length === 0) return await confirm(title, notes) && uid;
  const losses = [h("p", { class: "bad" }, "This cannot be undone."), h("ul", { class: "prose" }, data.map((line) => h("li", null, line)))];
  return await confirmByName(title, metadata.name, losses, notes) && uid;
}

function terminating({ kind, metadata: { finalizers = [] } }) {
  const conditions = finalizers.map((name) => FINALIZERS[name] ?? `the finalizer ${name} is removed`);
  if (kind === "Namespace") conditions.push("all objects in it are gone");
  return `Terminating, not gone yet${conditions.length > 0 ? `: it stays until ${conditions.join(" and ")}` : ""}`;
}

// An accepted deletion only marks an object that has finalizers.
async function outcome(path, uid, report) {
  for (let check = 1; ; check += 1) {
    let object;
    try {
      object = await json(path);
    } catch (error) {
      return error.status === 404 ? { text: "deleted" } : { text: `accepted, but whether it is gone cannot be told: ${error.message}`, tone: "warn" };
    }
    if (object.metadata.uid !== uid) return { text: "deleted, and already created again", tone: "warn" };
    const progress = { text: terminating(object), tone: "warn" };
    if (check === CHECKS) return progress;
    report(progress);
    await pause(CHECK_PAUSE_MS);
  }
}

async function remove(state, kind, metadata) {
  const [path, title] = [apiPath(kind, metadata), `Delete ${kind.kind} ${qualified(metadata)}`];
  if (asking.has(path)) return;
  asking.add(path);
  const uid = await ask(title, kind, metadata).catch((error) => runTask(state, title, () => ({ text: `nothing was changed: ${error.message}`, tone: "bad" })));
  asking.delete(path);
  if (!uid) return;
  await runTask(state, title, async (report) => {
    await send(path, uid);
    return outcome(path, uid, report);
  });
}

// Nothing without the right to delete the object.
export const deleteButton = (state, kind, metadata) => may("delete", kind, metadata) && button(state, "Delete", () => remove(state, kind, metadata));
