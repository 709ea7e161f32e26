// Any resource that discovery lists, custom ones included: kubectl's columns, and YAML.

import { json } from "./api.js";
import { discover } from "./discovery.js";
import { h, table } from "./dom.js";
import { apiPath, pagePath, qualified, resourceName } from "./kinds.js";
import { eventSection, filtered, link, notice, unavailable, yamlSection } from "./parts.js";

const TABLE = "application/json;g=meta.k8s.io;v=v1;as=Table, application/json";
const PERIOD_MS = 10_000;

function kindList(state, kinds) {
  const row = (kind) => [h("a", { href: pagePath(kind) }, kind.kind), resourceName(kind), kind.version, kind.namespaced ? "namespace" : "cluster"];
  return filtered(state, kinds.sort((a, b) => a.plural.localeCompare(b.plural)), (kind) => `${kind.kind} ${resourceName(kind)}`,
    (shown) => table(["Kind", "Resource", "Version", "Scope"], shown.map(row)));
}

function objectList(state, kind) {
  const path = `${apiPath(kind, { namespace: state.namespace })}?resourceVersion=0`;
  const list = state.poll(path, () => json(path, { accept: TABLE }), PERIOD_MS);
  if (!list.loaded) return unavailable(list, resourceName(kind));
  // An extension API server may not offer tables.
  const { columnDefinitions: columns = [], items = [], rows = items.map((object) => ({ object, cells: [] })) } = list.value;
  const isShown = (_, index) => !columns[index].priority && columns[index].name !== "Name";
  const scope = (cell) => (kind.namespaced ? [cell] : []);
  const row = ({ object: { metadata }, cells }) => [...scope(metadata.namespace), link(kind, metadata), ...cells.filter(isShown).map((cell) => String(cell ?? ""))];
  return [
    h("h2", null, resourceName(kind)),
    filtered(state, rows || [], ({ object, cells }) => `${qualified(object.metadata)} ${cells}`, (shown) => [
      list.error && notice(`Not current: ${list.error}`),
      table([...scope("Namespace"), "Name", ...columns.filter(isShown).map((column) => column.name)], shown.map(row)),
    ]),
  ];
}

export function resourceView(state, resource, ...names) {
  const kinds = state.poll("discovery", discover, PERIOD_MS);
  if (!kinds.loaded) return unavailable(kinds, "Resources");
  if (!resource) return kindList(state, [...kinds.value.values()]);
  const kind = kinds.value.get(resource);
  if (!kind) return notice(`There is no resource ${resource}.`);
  if (names.length === 0) return objectList(state, kind);
  const metadata = { name: names.at(-1), namespace: names.at(-2) };
  return [h("h2", null, `${kind.kind} ${qualified(metadata)}`), yamlSection(state, kind, metadata), eventSection(state, kind, metadata)];
}
