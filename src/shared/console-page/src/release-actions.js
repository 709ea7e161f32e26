// Restarting, scaling, rolling back and removing a release. The user confirms the result of a dry run.

import { button, confirm, confirmByName, runTask } from "./actions.js";
import { json, may } from "./api.js";
import { describeLosses } from "./deletion-data.js";
import { h } from "./dom.js";
import { WORKLOADS, apiPath, qualified } from "./kinds.js";
import { warningsIn } from "./manifest-route.js";
import { lossList } from "./manifest-view.js";
import { notice } from "./parts.js";
import { isRemoved, releasePath } from "./release-api.js";

// As in `barque restart`, whose field manager keeps applies from removing the annotation.
const RESTARTED_AT = "barque.dev/restarted-at";
const RESTART_MANAGER = "barque-restart";
const UNIQUE = "barque.dev/unique";
const DRY_RUN = "&dryRun=All";

export const kindOf = (workload) => WORKLOADS.find(({ kind }) => kind === workload.kind);

const listed = (heading, lines) => lines.length > 0 && [h("p", null, heading), h("ul", null, lines.map((line) => h("li", null, line)))];
// The masters' messages have commands in backticks.
const withCode = (text) => text.split("`").map((part, index) => (index % 2 ? h("code", null, part) : part));
const command = (verb, { namespace, name }, flags = "") => h("code", null, `barque ${verb} ${name} -n ${namespace}${flags}`);

// `preview` changes nothing. It resolves to the `details` to show, and to the `name` to type if data would be destroyed.
async function previewed(state, title, preview, commit) {
  let shown;
  try {
    shown = await preview();
  } catch (error) {
    await runTask(state, title, () => ({ text: `nothing was changed: ${error.message}`, tone: "bad" }));
    return;
  }
  if (await (shown.name ? confirmByName(title, shown.name, shown.details) : confirm(title, shown.details))) await runTask(state, title, commit);
}

const patchWorkload = (workload, rest, body) =>
  json(apiPath(kindOf(workload), workload) + rest, { method: "PATCH", type: "application/merge-patch+json", body });

// Whether the user may do `verb` to each member. One review stands for a resource in a namespace.
function rights(verb, members) {
  return members.map(({ storage, namespace, name }) => {
    const [plural, ...group] = storage.split(".");
    const scope = namespace ? { namespace } : { name, namespace: storage === "namespaces" ? name : undefined };
    return may(verb, { group: group.join("."), plural }, scope);
  });
}

// As the masters decide it: a revision without objects counts as a ConfigMap.
function mayContinue({ namespace, objects }) {
  const applied = objects.filter((member) => member.applied);
  return rights("patch", applied.length > 0 ? applied : [{ storage: "configmaps", namespace }]).every(Boolean);
}

function restart(state, title, workloads) {
  const chosen = workloads.filter(({ live }) => !live.restartObstacle);
  const skipped = workloads.filter(({ live }) => live.restartObstacle);
  const send = ({ live }, time, more = "") =>
    patchWorkload(live, `?fieldManager=${RESTART_MANAGER}${more}`, { spec: { template: { metadata: { annotations: { [RESTARTED_AT]: time } } } } });
  const preview = async () => {
    for (const workload of chosen) await send(workload, new Date().toISOString(), DRY_RUN);
    return {
      details: [
        listed("Their Pods are replaced as in an update:", chosen.map((workload) => `${workload.title} (${workload.live.wanted})`)),
        listed("Skipped:", skipped.map((workload) => withCode(`${workload.title} ${workload.live.restartObstacle}`))),
      ],
    };
  };
  return previewed(state, title, preview, async () => {
    const [time, done] = [new Date().toISOString(), []];
    for (const workload of chosen) {
      await send(workload, time).catch((error) => {
        error.message = [`${workload.title}: ${error.message}`, ...done].join("; ");
        throw error;
      });
      done.push(`${workload.title} is restarting`);
    }
    return { text: done.join("; ") };
  });
}

// `live` has the workload's kind, namespace and name.
export function scale(state, { title, live }, replicas) {
  const send = (more = "") => patchWorkload(live, `/scale?fieldManager=barque-console${more}`, { spec: { replicas } });
  const preview = async () => {
    const [previous] = await Promise.all([json(apiPath(kindOf(live), live)), send(DRY_RUN)]);
    const { spec } = previous;
    const losses = await describeLosses([{ name: title, result: "configured", previous, object: { ...previous, spec: { ...spec, replicas } } }]);
    const isUnique = live.kind === "Deployment" && spec.template.metadata.annotations?.[UNIQUE];
    return {
      name: losses.length > 0 && live.name,
      details: [
        h("p", null, `Its replicas change from ${spec.replicas} to ${replicas}.`),
        lossList(losses),
        Boolean(isUnique) && replicas > 1 && notice("This service never runs twice, so further replicas only wait. Set its replicas in the files instead."),
        h("p", null, "If the files set another number, the next ", h("code", null, "barque apply"), " reports a conflict: scale it back, or pass ",
          h("code", null, "--force-conflicts"), ". If they set none, it keeps this number."),
      ],
    };
  };
  return previewed(state, `Scale ${title} to ${replicas}`, preview, async () => { await send(); });
}

// The names of a revision's Helm hooks for an operation. Only the commands run hooks.
async function hooksFor({ namespace, name, revision, hooks }, operation) {
  if (!hooks) return [];
  const { objects = [] } = await json(`${releasePath(namespace, name, "hooks")}?revision=${revision}`);
  const phases = (object) => (object.metadata.annotations?.["helm.sh/hook"] || "").split(",").map((phase) => phase.trim().toLowerCase());
  const isDue = (object) => phases(object).some((phase) => phase === `pre-${operation}` || phase === `post-${operation}`);
  return objects.filter(isDue).map((object) => `${object.kind.toLowerCase()}/${object.metadata.name}`);
}

function newImages(items) {
  const images = (object) => ["initContainers", "containers"].flatMap((field) => object?.spec?.template?.spec?.[field] || []).map(({ image }) => image);
  const updates = items.filter((item) => item.result === "configured");
  return [...new Set(updates.flatMap(({ object, previous }) => images(object).filter((image) => !images(previous).includes(image))))];
}

const post = ({ namespace, name, revision }, route, more) => json(`${releasePath(namespace, name, route)}?revision=${revision}${more}`, { method: "POST" });
const recorded = ({ release, kept }) => ({ text: [`recorded as revision ${release.revision}`, ...kept.map((text) => `Kept ${text}`)].join("; ") });

function rollBack(state, newest, target) {
  const to = `&to=${target.revision}`;
  const preview = async () => {
    const result = await post(newest, "rollback", to + DRY_RUN);
    const hooks = await hooksFor(target, "rollback").catch((error) => [`they cannot be read: ${error.message}`]);
    const changes = result.items.filter((item) => item.result !== "unchanged").map((item) => `${item.name} is ${item.result}`);
    const [images, instead] = [newImages(result.items), () => command("rollback", newest, ` --to ${target.revision}`)];
    return {
      details: [
        listed("Changes:", changes) || h("p", null, "No object changes."), listed("Kept:", result.kept), listed("Warnings:", warningsIn(result)),
        hooks.length > 0 && notice(`The console does not run Helm's rollback hooks (${hooks.join(", ")}). `, instead(), " does."),
        images.length > 0 && notice(`The console does not check that the nodes can get ${images.join(", ")} before a Pod stops. `, instead(), " does."),
      ],
    };
  };
  return previewed(state, `Roll back to revision ${target.revision}`, preview, async () => recorded(await post(newest, "rollback", to)));
}

function remove(state, newest) {
  const preview = async () => {
    const result = await post(newest, "remove", DRY_RUN);
    // A hook may save data before the release goes, and could not be run afterwards.
    const hooks = await hooksFor(newest, "delete");
    if (hooks.length > 0) {
      throw new Error(`the console cannot run its delete hooks (${hooks.join(", ")}); run \`${command("remove", newest).textContent}\``);
    }
    return {
      details: [
        listed("Deleted:", result.pruned) || h("p", null, "Nothing is left to remove."), listed("Kept:", result.kept), listed("Warnings:", warningsIn(result)),
        h("p", null, `A rollback to revision ${newest.revision} brings it back.`),
        h("p", { class: "faint" }, "Whatever an unfinished apply has left stays. ", command("remove", newest), " deletes that too."),
      ],
    };
  };
  return previewed(state, `Remove release ${qualified(newest)}`, preview, async () => recorded(await post(newest, "remove", "")));
}

const mayPatch = ({ live }, subresource) => may("patch", kindOf(live), live, subresource);

// `workload` is an entry of the status, and exists.
export function workloadActions(state, workload) {
  const { title, live } = workload;
  const scaleToInput = ({ currentTarget }) => {
    const input = currentTarget.parentNode.querySelector("input");
    if (input.reportValidity()) scale(state, workload, input.valueAsNumber);
  };
  return h("div", { class: "actions", role: "group", "aria-label": title, "data-workload": title },
    kindOf(live).scales && mayPatch(workload, "scale") && [
      // The key discards a typed number once the workload has another.
      h("input", { type: "number", class: "replicas", min: 0, required: true, value: live.wanted, "data-key": live.wanted, "aria-label": `Replicas of ${title}` }),
      button(state, "Scale", scaleToInput),
    ],
    mayPatch(workload) && (live.restartObstacle
      ? h("span", { class: "faint" }, withCode(`No restart: it ${live.restartObstacle}`))
      : button(state, "Restart", () => restart(state, `Restart ${title}`, [workload]))));
}

export function releaseActions(state, newest, workloads) {
  const existing = workloads.filter(({ live }) => live);
  const restartable = existing.filter(({ live }) => !live.restartObstacle);
  // The dry run tells which objects stay, and so need no right to delete.
  const mayRemove = !isRemoved(newest) && mayContinue(newest) && rights("delete", newest.objects).some(Boolean);
  return h("div", { class: "actions", id: "release-actions" },
    restartable.length > 1 && restartable.map((workload) => mayPatch(workload)).every(Boolean)
      && button(state, "Restart all", () => restart(state, `Restart all services of ${qualified(newest)}`, existing)),
    mayRemove && button(state, "Remove", () => remove(state, newest)));
}

export const rollBackButton = (state, newest, target) =>
  target !== newest && mayContinue(newest) && button(state, `Roll back to revision ${target.revision}`, () => rollBack(state, newest, target));
