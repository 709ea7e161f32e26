// What the Apply page shows of a preview, a result and a refusal.

import { diffView } from "./diff.js";
import { badge, h } from "./dom.js";
import { versionsOf } from "./manifest-changes.js";
import { warningsIn } from "./manifest-route.js";

// The diffs of more changed objects start folded.
const MAX_OPEN_DIFFS = 10;
const RESULTS = { created: ["created", "good"], configured: ["changed", "warn"], unchanged: ["unchanged", "faint"], deleted: ["deleted", "bad"], pruned: ["pruned", "bad"] };

export const paragraph = (tone, ...text) => h("p", { class: tone }, text);
const warningList = (warnings) => warnings.map((warning) => paragraph("warn", `Warning: ${warning}`));

function title({ name, result, object }) {
  const namespace = object?.metadata.namespace;
  return [badge(...(RESULTS[result] || [result, "faint"])), " ", name, namespace && h("span", { class: "faint" }, ` in ${namespace}`)];
}

const line = (item) => h("div", { class: "change" }, title(item));

function content(item) {
  const [before, after] = versionsOf(item);
  if (item.result === "created") return h("pre", { class: "diff" }, h("ins", null, after));
  return (item.previous && diffView(before, after)) || paragraph("faint", "Only the owners of its fields change, or values that you may not read.");
}

// A diff is computed when it is first opened: a text may have 500 objects.
function folded(item, isOpen) {
  const details = h("details", { class: "change", open: isOpen }, h("summary", null, title(item)), isOpen && content(item));
  if (!isOpen) details.addEventListener("toggle", () => details.append(content(item)), { once: true });
  return details;
}

const leftovers = ({ pruned, kept }) => [pruned.map((name) => line({ name, result: "pruned" })), kept.map((text) => h("div", { class: "change" }, badge("kept", "faint"), " ", text))];

function summary({ items, pruned }) {
  const counts = ["created", "configured", "unchanged"].map((result) => [items.filter((item) => item.result === result).length, RESULTS[result][0]]);
  return [...counts, [pruned.length, "pruned"]].filter(([count]) => count > 0).map((pair) => pair.join(" ")).join(", ");
}

export const hasEffect = ({ items, pruned, release }) => pruned.length > 0 || Boolean(release?.created) || items.some((item) => item.result !== "unchanged");

export const lossList = (losses) => losses.map(({ reason, claims }) => [paragraph("bad", reason), claims.length > 0 && h("ul", null, claims.map((text) => h("li", null, text)))]);

export function planView({ result, refusals, warnings, losses }) {
  const { items, release } = result;
  const isOpen = items.filter((item) => item.result === "configured").length <= MAX_OPEN_DIFFS;
  const passed = `The dry run passed: ${summary(result)}. ${hasEffect(result) ? "Nothing is applied yet." : "Nothing would change."}`;
  return [
    refusals.length > 0 ? ["This text cannot be applied here.", ...refusals].map((text) => paragraph("bad", text)) : paragraph("good", passed),
    refusals.length === 0 && release?.created && paragraph("faint", `Apply records revision ${release.revision} of the release ${release.namespace}/${release.name}.`),
    lossList(losses), warningList(warnings), leftovers(result),
    items.map((item) => (item.result === "unchanged" || !item.object ? line(item) : folded(item, isOpen && item.result === "configured"))),
  ];
}

export function resultView(result) {
  const { items, release } = result;
  const name = release && `${release.namespace}/${release.name}`;
  return [
    paragraph("good", `Applied: ${summary(result)}.`),
    release && paragraph(null, "The release ", h("a", { href: `#/releases/${name}` }, name), ` is at revision ${release.revision}. Its page shows whether it becomes healthy.`),
    warningList(warningsIn(result)), leftovers(result), items.map(line),
  ];
}

// `goTo` moves the cursor to a line.
export const problemView = (problems, goTo) => problems.map(({ place, line: number, message, advice }) => h("div", { class: "change" },
  place && paragraph(null, number ? h("button", { type: "button", onclick: () => goTo(number) }, place) : h("b", null, place)),
  paragraph("bad", message), advice && paragraph(null, advice)));
