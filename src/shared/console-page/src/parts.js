// Pieces that several views share.

import { button } from "./actions.js";
import { json, may, request, yamlOf } from "./api.js";
import { deleteButton } from "./deletion.js";
import { badge, h, sortKey, table } from "./dom.js";
import { edit } from "./editor.js";
import { EVENTS, NODES, PODS, apiPath, pagePath, qualified, resourceName } from "./kinds.js";
import { podStatus } from "./status.js";
import { terminationLines } from "./terminations.js";
import { age, bytes, cores, quantity } from "./units.js";

const USAGE_PERIOD_MS = 10_000;
const YAML_PERIOD_MS = 3_000;
// A Pod has a Delete button on its own page, and a node is drained instead.
const WITHOUT_DELETE = ["pods", "nodes"];

export const link = (kind, metadata) => metadata.name && h("a", { href: pagePath(kind, metadata) }, metadata.name);
export const byName = (a, b) => qualified(a.metadata).localeCompare(qualified(b.metadata));
export const statusBadge = ({ text, tone }) => badge(text, tone);
export const notice = (...text) => h("p", { class: "notice" }, text);
export const stacked = (items) => items.map((item) => h("div", null, item));
export const created = (object) => age(object.metadata.creationTimestamp);

// What to show in place of a source that has no data. An empty table would be a lie.
export function unavailable(source, what) {
  if (source.loaded) return null;
  return source.error ? notice(`${what} cannot be shown: ${source.error}`) : h("p", { class: "faint" }, "Loading…");
}

// A filter box above what `show` makes of all matching items.
export function filtered(state, items, textOf, show) {
  const words = state.filter.toLowerCase().split(/\s+/).filter(Boolean);
  const found = items.filter((item) => words.every((word) => textOf(item).toLowerCase().includes(word)));
  return [
    h("div", { class: "filter" },
      h("input", { type: "search", placeholder: "Filter by words", "aria-label": "Filter", value: state.filter, oninput: (event) => state.set({ filter: event.target.value }) }),
      h("span", { class: "faint" }, found.length)),
    show(found),
  ];
}

// A function from a node or Pod to its CPU and memory use, NaN where that is unknown.
export function usageOf(state, kind) {
  const path = apiPath({ ...kind, group: "metrics.k8s.io", version: "v1beta1" }, { namespace: state.namespace });
  const load = async () => new Map((await json(path)).items.map((item) => [qualified(item.metadata), item.containers || [item]]));
  const metrics = state.poll(path, load, USAGE_PERIOD_MS);
  return (object) => {
    const parts = metrics.error ? undefined : metrics.value?.get(qualified(object.metadata));
    const sum = (resource) => parts?.reduce((total, part) => total + quantity(part.usage[resource]), 0) ?? NaN;
    return { cpu: sum("cpu"), memory: sum("memory") };
  };
}

// Elements are made only for the rows that the table shows.
const linkCell = (kind, metadata) => sortKey(metadata.name, () => link(kind, metadata));

export function podTable(state, pods) {
  const [nodes, usage] = [state.watch(NODES), usageOf(state, PODS)];
  const rows = pods.sort(byName).map((pod) => {
    const status = podStatus(pod, nodes);
    const { cpu, memory } = status.isOutdated ? {} : usage(pod);
    const ends = () => terminationLines(pod).map((line) => h("div", { class: "termination prose faint" }, line));
    return [pod.metadata.namespace, linkCell(PODS, pod.metadata), sortKey(status.text, () => [statusBadge(status), ends()]), status.ready, status.restarts,
      sortKey(cpu, () => cores(cpu)), sortKey(memory, () => bytes(memory)), linkCell(NODES, { name: pod.spec.nodeName }), created(pod)];
  });
  return unavailable(state.watch(PODS), "Pods") || table(["Namespace", "Name", "Status", "Ready", "Restarts", "CPU", "Memory", "Node", "Age"], rows, "No Pods.");
}

const eventTime = (event) => event.lastTimestamp || event.series?.lastObservedTime || event.eventTime || event.metadata.creationTimestamp;
export const eventSubject = ({ involvedObject }) => `${involvedObject.kind || ""} ${qualified(involvedObject) || ""}`;

export const latestEvents = (state, wanted = () => true) =>
  state.watch(EVENTS).list().filter(wanted).sort((a, b) => Date.parse(eventTime(b)) - Date.parse(eventTime(a)));

export function eventTable(state, events) {
  return unavailable(state.watch(EVENTS), "Events") || table(["Last seen", "Type", "Reason", "Object", "Message"], events.map((event) => {
    const count = event.count || event.series?.count;
    const type = event.type || "Normal";
    return [age(eventTime(event)) + (count > 1 ? ` (×${count})` : ""), sortKey(type, () => badge(type, type === "Warning" ? "warn" : "faint")),
      event.reason, eventSubject(event), event.message];
  }), "No events.");
}

export function yamlSection(state, kind, metadata) {
  const heading = h("h2", null, "YAML");
  const remove = () => !WITHOUT_DELETE.includes(resourceName(kind)) && deleteButton(state, kind, metadata);
  if (kind.plural === "secrets" && !state.revealed) {
    return [heading, h("div", { class: "actions" }, h("button", { type: "button", id: "reveal", onclick: () => state.set({ revealed: true }) }, "Reveal the Secret"), remove())];
  }
  const path = `${apiPath(kind, metadata)}?resourceVersion=0`;
  const yaml = state.poll(path, async () => yamlOf(await request(path, { accept: "application/yaml" })), YAML_PERIOD_MS);
  const mayEdit = yaml.loaded && !kind.isReadOnly && may("update", kind, metadata);
  const actions = h("div", { class: "actions" }, mayEdit && button(state, "Edit", () => edit(state, kind, metadata)), yaml.loaded && remove());
  const text = h("pre", { class: "object", id: "yaml", tabindex: 0, role: "group", "aria-label": "YAML" }, yaml.value);
  return [heading, actions, unavailable(yaml, "The object") || [text, yaml.error && notice(`Not current: ${yaml.error}`)]];
}

export function eventSection(state, kind, metadata) {
  const subject = `${kind.kind} ${qualified(metadata)}`;
  return [h("h2", null, "Events"), eventTable(state, latestEvents(state, (event) => eventSubject(event) === subject).slice(0, 50))];
}

// The page of one object. `describe` returns its status, then its content.
export function objectPage(state, kind, metadata, describe) {
  const title = `${kind.kind} ${qualified(metadata)}`;
  if (kind.namespaced && state.namespace && state.namespace !== metadata.namespace) return notice(`${title} is not in the selected namespace.`);
  const objects = state.watch(kind);
  const object = objects.get(metadata);
  if (!object) return unavailable(objects, title) || notice(`${title} does not exist.`);
  const [status, ...content] = describe(object);
  return [h("h2", null, title, " ", status), h("div", { class: "content" }, content), eventSection(state, kind, metadata), yamlSection(state, kind, metadata)];
}
