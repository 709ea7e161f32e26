// Nodes by zone, and one node.

import { act, button } from "./actions.js";
import { may } from "./api.js";
import { nodeCharts } from "./charts.js";
import { badge, h, table } from "./dom.js";
import { cordon, drain } from "./drain.js";
import { NODES, PODS } from "./kinds.js";
import { byName, created, filtered, link, objectPage, podTable, unavailable, usageOf } from "./parts.js";
import { condition, groupBy, isFinished, isTrue } from "./status.js";
import { UNKNOWN, age, bytes, cores, quantity } from "./units.js";

const PRESSURES = ["Unfit", "MemoryPressure", "DiskPressure", "PIDPressure", "NetworkUnavailable"];

export const zoneOf = (node) => node.metadata.labels?.["topology.kubernetes.io/zone"] || "";
export const isReady = (node) => isTrue(node, "Ready");

function badges(node) {
  const since = age(condition(node, "Ready")?.lastTransitionTime);
  const warnings = [...PRESSURES.filter((type) => isTrue(node, type)), ...(node.spec?.unschedulable ? ["cordoned"] : [])];
  return [isReady(node) ? badge("Ready", "good") : badge(since ? `NotReady for ${since}` : "NotReady", "bad"), warnings.map((text) => [" ", badge(text, "warn")])];
}

function actions(state, node) {
  const label = node.spec?.unschedulable ? "Uncordon" : "Cordon";
  return may("patch", NODES) && h("div", { class: "actions" },
    button(state, label, () => act(state, `${label} ${node.metadata.name}`, () => cordon(node, label === "Cordon"))),
    may("create", PODS, {}, "eviction") && button(state, "Drain", () => drain(state, node)));
}

const gauge = (used, total, format) => [used >= 0 && h("progress", { value: used, max: total }), `${format(used)} of ${format(total)}`];

export function nodeList(state) {
  const [nodes, pods, usage] = [state.watch(NODES), state.watch(PODS), usageOf(state, NODES)];
  const placed = groupBy(pods.list().filter((pod) => !isFinished(pod)), (pod) => pod.spec.nodeName);
  const zones = groupBy(nodes.list(), zoneOf);
  const row = (node) => {
    const used = isReady(node) ? usage(node) : {};
    const total = node.status?.allocatable || {};
    return [link(NODES, node.metadata), badges(node), `${pods.loaded ? placed.get(node.metadata.name)?.length || 0 : UNKNOWN} of ${total.pods || UNKNOWN}`,
      gauge(used.cpu, quantity(total.cpu), cores), gauge(used.memory, quantity(total.memory), bytes),
      node.status?.nodeInfo?.containerRuntimeVersion, created(node), actions(state, node)];
  };
  const section = ([zone, shown]) => {
    const [ready, total] = [zones.get(zone).filter(isReady).length, zones.get(zone).length];
    return h("section", { class: "zone", "data-zone": zone },
      h("h2", null, zone ? `Zone ${zone}` : "Without a zone", " ", badge(`${ready}/${total} Ready`, ready === total ? "good" : "bad")),
      table(["Name", "Status", state.namespace ? `Pods in ${state.namespace}` : "Pods", "CPU", "Memory", "Runtime", "Age", ""], shown.map(row)));
  };
  const failedFirst = nodes.list().sort((a, b) => isReady(a) - isReady(b) || byName(a, b));
  return unavailable(nodes, "Nodes") || filtered(state, failedFirst, (node) => `${node.metadata.name} ${zoneOf(node)} ${isReady(node) ? "Ready" : "NotReady"}`,
    (shown) => [...groupBy(shown, zoneOf)].sort(([a], [b]) => a.localeCompare(b)).map(section));
}

export const nodePage = (state, name) => objectPage(state, NODES, { name }, (node) => [
  badges(node),
  actions(state, node),
  h("h2", null, "CPU and memory"),
  nodeCharts(state, node),
  h("h2", null, state.namespace ? `Pods in ${state.namespace}` : "Pods"),
  podTable(state, state.watch(PODS).list().filter((pod) => pod.spec.nodeName === name)),
  h("h2", null, "Conditions"),
  table(["Type", "Status", "Since", "Message"], (node.status?.conditions || []).map((c) => [c.type, c.status, age(c.lastTransitionTime), c.message])),
]);
