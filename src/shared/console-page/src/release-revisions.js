// A release's revisions as `barque history` lists them, and what each has changed.

import { json } from "./api.js";
import { diffView } from "./diff.js";
import { badge, h, table } from "./dom.js";
import { stacked, unavailable } from "./parts.js";
import { rollBackButton } from "./release-actions.js";
import { isRemoved, releaseAddress, revisionPath } from "./release-api.js";
import { age } from "./units.js";

const CHANGES_PERIOD_MS = 3_600_000;
// With more objects, each diff begins folded.
const MAX_UNFOLDED = 3;
const TONES = { Progressing: "warn", Healthy: "good", Failed: "bad", RolledBack: "faint", Superseded: "faint" };

export const appliedAge = (revision) => age(new Date(revision.created * 1000).toISOString());

export function phaseBadge(revision) {
  const phase = badge(revision.phase, TONES[revision.phase] || "faint");
  return isRemoved(revision) ? [badge("Removed", "faint"), revision.phase !== "Healthy" && [" ", phase]] : phase;
}

const disclosure = (label, isOpen, onclick) => h("button", { type: "button", class: "fold", "aria-expanded": String(isOpen), onclick }, label);

// `choices.toggled` has the diffs that the user has folded or unfolded.
function changes(state, revision, choices) {
  const path = `${revisionPath(revision)}&changes=true`;
  const found = state.poll(path, () => json(path), CHANGES_PERIOD_MS);
  if (!found.loaded) return unavailable(found, "The changes");
  const all = found.value.changes;
  if (all.length === 0) return h("p", { class: "faint" }, "It changed nothing.");
  return all.map(({ name, before, after }, index) => {
    const key = `${revision.revision}/${index}`;
    const isOpen = choices.toggled.has(key) !== (all.length <= MAX_UNFOLDED);
    const toggle = () => {
      if (!choices.toggled.delete(key)) choices.toggled.add(key);
      state.set({});
    };
    return h("div", { class: "change" }, disclosure(name, isOpen, toggle),
      isOpen && (before === undefined ? h("p", { class: "faint" }, "Its content is not shown.") : diffView(before, after)));
  });
}

// `choices.revision` is the number of the revision whose changes are unfolded, as text.
export function revisionSection(state, { revisions, hidden }, choices) {
  const [newest] = revisions;
  const row = (revision) => {
    const isOpen = choices.revision === String(revision.revision);
    const toggle = () => {
      choices.revision = isOpen ? undefined : String(revision.revision);
      state.set({});
    };
    const hooks = (revision.hooks || []).map((run) => `${run.phase} hook ${run.name}: ${run.outcome}`);
    return [
      h("a", { href: releaseAddress(revision, revision.revision) }, revision.revision), phaseBadge(revision), appliedAge(revision), revision.user, revision.changed,
      h("div", { class: "prose" }, stacked([revision.message, ...hooks, ...revision.kept.map((text) => `Kept ${text}`)])),
      h("div", { class: "actions", "data-revision": revision.revision }, disclosure("Changes", isOpen, toggle), rollBackButton(state, newest, revision)),
    ];
  };
  return [
    h("h2", null, "Revisions"),
    table(["Revision", "Status", "Age", "User", "Changed", "Message", ""], revisions.map(row)),
    hidden > 0 && h("p", { class: "warn" }, `Hidden revisions: ${hidden}. They have objects that you may not read.`),
    choices.revision !== undefined && [
      h("h3", null, `Changes of revision ${choices.revision}`),
      h("div", { id: "changes" }, changes(state, { ...newest, revision: choices.revision }, choices)),
    ],
  ];
}
