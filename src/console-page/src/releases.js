// Releases: their history, what each revision changed, and going back to one.

import { button, confirm, runTask } from "./actions.js";
import { json } from "./api.js";
import { diffView } from "./diff.js";
import { badge, h, table } from "./dom.js";
import { NAMESPACES } from "./kinds.js";
import { notice, stacked, unavailable } from "./parts.js";
import { age } from "./units.js";

const PERIOD_MS = 2_000;
const LIST_PERIOD_MS = 10_000;
const MAX_NAMESPACES = 50;
const TONES = { Progressing: "warn", Healthy: "good", Failed: "bad", RolledBack: "faint", Superseded: "faint" };

const segments = (...names) => names.map(encodeURIComponent).join("/");
const path = (...names) => `/barque/v1/releases/${segments(...names)}`;
const phase = (revision) => badge(revision.phase, TONES[revision.phase]);
const applied = (revision) => age(new Date(revision.created * 1000).toISOString());
const stale = (source) => Boolean(source.error) && notice(`Not current: ${source.error}`);

export function releaseList(state) {
  const all = state.namespace ? [state.namespace] : state.watch(NAMESPACES).list().map((it) => it.metadata.name).sort();
  if (all.length === 0 || all.length > MAX_NAMESPACES) return notice("Select a namespace.");
  const load = async () => (await Promise.all(all.map((namespace) => json(path(namespace))))).flatMap((list) => list.items);
  const revisions = state.poll(`releases/${all}`, load, LIST_PERIOD_MS);
  if (!revisions.loaded) return unavailable(revisions, "Releases");
  const newest = new Map(revisions.value.map((it) => [`${it.namespace}/${it.name}`, it]));
  const row = (it) => [h("a", { href: `#/releases/${segments(it.namespace, it.name)}` }, it.name), it.namespace, it.revision, phase(it), applied(it), it.user, it.message];
  return [stale(revisions), table(["Release", "Namespace", "Revision", "Status", "Age", "User", "Message"], [...newest.values()].map(row), "No releases.")];
}

// The user confirms the result of a dry run.
function rollBack(state, { namespace, name, revision }, to) {
  const title = `Roll back to revision ${to}`;
  const send = (more) => json(`${path(namespace, name)}/rollback?revision=${revision}&to=${to}${more}`, { method: "POST" });
  const kept = (result) => result.kept.map((text) => `Kept ${text}`);
  return send("&dryRun=All").then(async (preview) => {
    const changes = preview.items.filter((item) => item.result !== "unchanged").map((item) => `${item.name} is ${item.result}`);
    if (!await confirm(title, stacked([...changes, ...kept(preview)]))) return;
    await runTask(state, title, async () => {
      const result = await send("");
      return { text: [`recorded as revision ${result.release.revision}`, ...kept(result)].join("; ") };
    });
  }, (error) => runTask(state, title, () => ({ text: `nothing was changed: ${error.message}`, tone: "bad" })));
}

function changeSection(state, namespace, name, revision) {
  const address = `${path(namespace, name)}?revision=${encodeURIComponent(revision)}&changes=true`;
  const found = state.poll(address, () => json(address), 3_600_000);
  if (!found.loaded) return unavailable(found, "The changes");
  const { changes } = found.value;
  if (!changes) return notice("This master is too old to show changes.");
  const change = ({ name, before, after }) => [h("h3", null, name), before === undefined ? h("p", { class: "faint" }, "Its content is not shown.") : diffView(before, after)];
  return changes.length > 0 ? changes.map(change) : h("p", { class: "faint" }, "It changed nothing.");
}

export function releasePage(state, namespace, name, shown) {
  const history = state.poll(path(namespace, name), () => json(path(namespace, name)), PERIOD_MS);
  if (!history.loaded) return unavailable(history, "The release");
  const revisions = history.value.items.toReversed();
  const [newest] = revisions;
  if (!newest) return notice(`There is no release ${namespace}/${name} that you may read.`);
  const row = (it) => [
    h("a", { href: `#/releases/${segments(namespace, name, it.revision)}` }, it.revision), phase(it), applied(it), it.user, it.changed,
    stacked([it.message, ...it.kept.map((text) => `Kept ${text}`)]),
    it !== newest && button(state, `Roll back to revision ${it.revision}`, () => rollBack(state, newest, it.revision)),
  ];
  return [
    h("h2", null, `Release ${namespace}/${name} `, phase(newest)),
    stale(history),
    table(["Revision", "Status", "Age", "User", "Changed", "Message", ""], revisions.map(row)),
    h("h2", null, `Changes of revision ${shown ?? newest.revision}`),
    h("div", { id: "changes" }, changeSection(state, namespace, name, shown ?? newest.revision)),
  ];
}
