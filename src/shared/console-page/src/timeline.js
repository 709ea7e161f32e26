// What the cluster has recorded, as `barque cluster timeline` lists it.

import { json } from "./api.js";
import { h, select, sortKey, table } from "./dom.js";
import { failovers } from "./failovers.js";
import { filtered, notice, unavailable } from "./parts.js";
import { severityBadge, severityRank } from "./problems.js";
import { dateTime, elapsed } from "./units.js";

const PATH = "/barque/v1/cluster/timeline";
const PERIOD_MS = 30_000;
// For more than a day, which may be a large response.
const SLOW_PERIOD_MS = 300_000;
const RETRY_MS = 5_000;
const HOURS = [[1, "1 hour"], [6, "6 hours"], [24, "24 hours"], [72, "3 days"], [168, "7 days"], [720, "30 days"]];
const KINDS = ["problem", "application", "outage", "leader", "operation", "release", "failover"];

async function load(hours, until) {
  const end = until ? new Date(until) : new Date();
  const start = new Date(end - hours * 3_600_000);
  // Open-ended by default, or a slow clock here would hide the newest entries.
  const query = new URLSearchParams({ since: start.toISOString(), until: until && end.toISOString() });
  const { entries, warnings } = await json(`${PATH}?${query}`);
  return { entries: entries.reverse(), warnings, start, end };
}

const row = ({ time, kind, severity, text, seconds, open }) => [
  sortKey(Date.parse(time), () => h("time", { title: time }, dateTime(time))),
  sortKey(severityRank({ severity }), () => severityBadge({ severity })), kind, sortKey(text, () => h("div", { class: "prose" }, text)),
  open ? h("span", { class: "warn" }, "open") : Number.isFinite(seconds) && sortKey(seconds, () => h("time", { class: kind === "outage" && "bad" }, elapsed(seconds * 1_000))),
];

function entryTable(state, { entries, start, end }) {
  const wanted = entries.filter(({ kind }) => !state.entryKind || kind === state.entryKind);
  return filtered(state, wanted, ({ severity, kind, text }) => `${severity} ${kind} ${text}`, (shown) => [
    h("p", { class: "faint" }, `From ${dateTime(start)} to ${dateTime(end)}, local time, newest first by default.`),
    table(["Time", "Severity", "Kind", "What happened", "Lasted"], shown.map(row), entries.length > 0 ? "No entry matches." : "No entries."),
  ]);
}

export function timelinePage(state) {
  const { hours, until, entryKind } = state;
  const source = state.poll(`${PATH}/${hours}/${until}`, () => load(hours, until), hours > 24 ? SLOW_PERIOD_MS : PERIOD_MS, RETRY_MS);
  const group = state.health.leadership.value;
  return [
    h("h2", null, "Timeline"),
    h("div", { class: "actions", hidden: source.refused },
      select("kind", "Kind", [["", "All kinds"], ...KINDS.map((kind) => [kind, kind])], entryKind, (value) => state.set({ entryKind: value })),
      select("period", "Period", HOURS, hours, (value) => state.set({ hours: value })),
      h("label", null, until ? "until " : "until now, or ",
        h("input", { type: "datetime-local", id: "until", onchange: (event) => state.set({ until: event.target.value }) }))),
    h("div", null, unavailable(source, "The timeline") || [
      source.error && notice(`Not current: ${source.error}`),
      group?.quorum?.confirmed === false && notice("There is no quorum now. An outage is recorded once it ends."),
      source.value.warnings.map((warning) => notice(warning)),
    ]),
    h("div", { id: "entries" }, source.loaded ? entryTable(state, source.value) : source.error && group && failovers(state, group)),
  ];
}
