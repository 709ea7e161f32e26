// The first page: what is broken, the masters, and when writes stalled.

import { backupSummary } from "./backups.js";
import { badge, card, h } from "./dom.js";
import { failovers, stallBadge } from "./failovers.js";
import { DEPLOYMENTS, NODES, PODS, SERVICES, SLICES } from "./kinds.js";
import { isReady, zoneOf } from "./nodes.js";
import { byName, eventTable, latestEvents, podTable, unavailable } from "./parts.js";
import { problemPanel } from "./problems.js";
import { backendsOf, lendsAddress } from "./services.js";
import { groupBy, podStatus, workloadStatus } from "./status.js";
import { UNKNOWN, bytes } from "./units.js";

const SHOWN = 10;

function masterCard(group, master, isStale) {
  // A master without a quorum may go on calling itself leader.
  const role = !master.connected ? "not reachable" : isStale ? `was ${master.role}` : master.role;
  return card([master.name, badge(role, { leader: "good", "not reachable": "bad" }[role] || "faint")], [
    ["Zone", master.zone],
    ["Voter", master.voter ? "yes" : "no"],
    ...(master.connected ? [
      ...(master.unfit ? [["Unfit", badge(master.unfit, "bad")]] : []),
      // A follower cannot know what it lacks.
      ["Lag", master.lag === null || group.answeredBy !== group.leader ? "" : `${master.lag} entries`],
      ["Log fsync", master.syncMs === null ? "" : `${master.syncMs.toFixed(1)} ms`],
      ["Free disk", master.diskFreeBytes === null ? "" : bytes(master.diskFreeBytes)],
      ["Version", master.version || ""],
    ] : []),
  ], { class: role === "leader" ? "card leads" : "card", "data-master": master.name, "data-role": role });
}

function quorumBadge({ masters }) {
  const voters = masters.filter((master) => master.voter);
  const reachable = voters.filter((master) => master.connected).length;
  const needed = Math.floor(voters.length / 2) + 1;
  return badge(`${reachable}/${voters.length} voters reachable, ${needed} needed`, reachable < needed ? "bad" : voters.some((master) => !master.connected || master.unfit) ? "warn" : "good");
}

function numbers(state, pods) {
  const tile = (id, page, kinds, label, [value, tone]) => {
    const isKnown = kinds.every((kind) => state.watch(kind).loaded);
    return h("a", { class: "number", href: `#/${page}` }, h("b", { id, class: isKnown && tone }, isKnown ? value : UNKNOWN), h("span", null, label));
  };
  const share = (kind, isWell, tone) => {
    const all = state.watch(kind).list().filter((object) => !lendsAddress(object));
    const well = all.filter(isWell).length;
    return [`${well}/${all.length}`, well === all.length ? "good" : tone];
  };
  const count = (category, tone) => (pods.has(category) ? [pods.get(category).length, tone] : [0]);
  const backends = backendsOf(state);
  return h("div", { class: "numbers" },
    tile("nodes-ready", "nodes", [NODES], "nodes Ready", share(NODES, isReady, "bad")),
    tile("pods-running", "pods", [PODS], "Pods running", count("running")),
    tile("pods-starting", "pods", [PODS], "Pods starting", count("starting", "warn")),
    tile("pods-trouble", "pods", [PODS], "Pods in trouble", count("trouble", "bad")),
    tile("deployments", "workloads", [DEPLOYMENTS], "Deployments complete", share(DEPLOYMENTS, (o) => workloadStatus(DEPLOYMENTS, o).tone === "good", "warn")),
    tile("services", "services", [SERVICES, SLICES], "Services with endpoints", share(SERVICES, (service) => backends(service).tone !== "bad", "bad")));
}

function shownAsDown(group, nodes) {
  const masters = (group?.masters || []).filter((master) => !master.connected).map(({ name }) => `${name} is not reachable`);
  return nodes.list().every(isReady) ? masters : [...masters, "not all nodes are Ready"];
}

export function overview(state) {
  const nodes = state.watch(NODES);
  const pods = groupBy(state.watch(PODS).list(), (pod) => podStatus(pod, nodes).category);
  const troubled = pods.get("trouble")?.sort(byName);
  const deadZones = [...groupBy(nodes.list(), zoneOf)].filter(([zone, members]) => zone && !members.some(isReady));
  const { leadership } = state.health;
  const group = leadership.value;
  return [
    h("h2", null, state.namespace ? `Namespace ${state.namespace}` : "Cluster", deadZones.map(([zone]) => [" ", badge(`zone ${zone} is down`, "bad")])),
    numbers(state, pods),
    h("div", { id: "findings" }, problemPanel(state, shownAsDown(group, nodes))),
    h("div", { class: "content" }, troubled && [
      h("h2", null, "Pods in trouble", troubled.length > SHOWN && ` (first ${SHOWN} of ${troubled.length})`),
      podTable(state, troubled.slice(0, SHOWN)),
    ]),
    h("h2", null, "Masters ", group && !leadership.error && quorumBadge(group), " ", group && stallBadge(group, state.minutes)),
    unavailable(leadership, "Masters") || [
      h("div", { class: "cards", id: "masters" }, group.masters.map((master) => masterCard(group, master, leadership.error || state.health.problem()))),
      failovers(state, group),
    ],
    h("div", null, backupSummary(state)),
    h("h2", null, "Latest warnings"),
    eventTable(state, latestEvents(state, (event) => event.type === "Warning").slice(0, SHOWN)),
  ];
}
