// Pods, and one Pod with its log.

import { act, button } from "./actions.js";
import { json, may } from "./api.js";
import { badge, card, h, table } from "./dom.js";
import { NODES, PODS, apiPath, qualified } from "./kinds.js";
import { logSection } from "./logs.js";
import { byName, created, filtered, link, objectPage, podTable, statusBadge } from "./parts.js";
import { shellPanel } from "./shell.js";
import { condition, podStatus } from "./status.js";
import { containersOf, disruptionText, terminationLines, terminationText } from "./terminations.js";
import { age, dateTime } from "./units.js";

export function podList(state) {
  const nodes = state.watch(NODES);
  const words = (pod) => {
    const { category, text } = podStatus(pod, nodes);
    return `${qualified(pod.metadata)} ${category} ${text} ${pod.spec.nodeName || ""} ${terminationLines(pod).join(" ")}`;
  };
  return filtered(state, state.watch(PODS).list().sort(byName), words, (shown) => podTable(state, shown));
}

function containerCard({ name, image, role, status }, isOutdated) {
  const [phase, detail] = Object.entries(status?.state || {})[0] || [];
  return card([name, role && badge(role, "faint")], [["Image", image], [isOutdated ? "Last reported" : "State", detail?.reason || phase],
    ["Ready", isOutdated ? "unknown" : status?.ready ? "yes" : "no"], ["Restarts", status?.restartCount ?? 0]]);
}

function terminationSection(pod) {
  const rows = containersOf(pod).flatMap((container) => {
    const { name, role, status } = container;
    return [["current", status?.state?.terminated], ["previous", status?.lastState?.terminated]].filter(([, end]) => end).map(([run, end]) => [
      [name, " ", role && badge(role, "faint")], run, h("span", { class: end.exitCode !== 0 && "bad" }, terminationText(pod, container, end)),
      end.finishedAt && h("time", null, `${dateTime(end.finishedAt)}, ${age(end.finishedAt)} ago`), h("div", { class: "message prose mono" }, end.message),
    ]);
  });
  return rows.length > 0 && [h("h2", null, "Why containers ended"), table(["Container", "Run", "Reason", "Ended", "Message"], rows)];
}

export const podPage = (state, namespace, name) => objectPage(state, PODS, { namespace, name }, (pod) => {
  const status = podStatus(pod, state.watch(NODES));
  const { uid } = pod.metadata;
  const remove = () => json(apiPath(PODS, pod.metadata), { method: "DELETE", body: { preconditions: { uid } } });
  return [
    statusBadge(status),
    h("div", { class: "actions" },
      may("delete", PODS, pod.metadata) && button(state, "Delete", () => act(state, `Delete Pod ${qualified(pod.metadata)}`, remove)),
      disruptionText(pod) || condition(pod, "PodScheduled")?.message),
    h("div", { class: "cards" },
      card("Placement", [["Node", link(NODES, { name: pod.spec.nodeName })], ["Address", pod.status?.podIP], ["Service account", pod.spec.serviceAccountName], ["Age", created(pod)]]),
      containersOf(pod).map((container) => containerCard(container, status.isOutdated))),
    h("div", { id: "terminations" }, terminationSection(pod)),
    // Always there, so that the log's panel keeps its place.
    h("div", null, may("create", PODS, pod.metadata, "exec") && [h("h2", null, "Shell"), state.panel(`shell/${uid}`, () => shellPanel(pod, containersOf(pod)))]),
    h("h2", null, "Logs"),
    logSection(state, uid, () => [pod]),
  ];
});
