// Failovers as a drawing and a table: a lane for each master, a bar where it led,
// and red where writes stalled.

import { badge, h, select, sortKey, svg, table } from "./dom.js";
import { dateTime, duration } from "./units.js";

const WIDTH = 1000;
const LEFT = 110;
const RIGHT = WIDTH - 10;
const LANE = 22;
const SHOWN = 20;
const SPANS = [[5, "5 minutes"], [15, "15 minutes"], [60, "1 hour"], [360, "6 hours"]];

// `withoutLeaderMs` is not used: it leaves out the time to detect the failure.
function elections({ changes, at }) {
  return changes.map(({ agoMs, leader, previous, term, writeGapMs }) => {
    const what = !previous ? "was found leading" : previous === leader ? "was elected again" : `took over from ${previous}`;
    return { at: at - agoMs, leader, term, text: `${leader} ${what}`, gapMs: writeGapMs };
  });
}

function outages({ quorum, at }) {
  const past = (quorum?.outages || []).map(({ agoMs, durationMs }) => ({ at: at - agoMs, text: "quorum restored", gapMs: durationMs }));
  return quorum?.confirmed === false ? [...past, { at, text: "no quorum, ongoing", gapMs: quorum.confirmedAgoMs }] : past;
}

// It ends at the master's last response: who has led since is not known.
function chart(group, minutes) {
  const span = minutes * 60_000;
  const from = group.at - span;
  const terms = elections(group);
  const names = [...new Set([...group.masters.map((master) => master.name), ...terms.map((term) => term.leader)])].sort();
  const x = (time) => LEFT + (Math.max(time - from, 0) / span) * (RIGHT - LEFT);
  const bar = (style, start, end, y, height, title) =>
    end >= from && svg("rect", { class: style, x: x(start), y, width: Math.max(2, x(end) - x(start)), height }, svg("title", null, title));
  const base = names.length * LANE + 10;
  return svg("svg", { class: "timeline", viewBox: `0 0 ${WIDTH} ${base + 20}`, role: "img", "aria-label": "Who led when" },
    names.map((name, lane) => [svg("text", { x: 8, y: lane * LANE + 19 }, name), bar("lane", from, group.at, lane * LANE + 8, LANE - 8, name)]),
    terms.map(({ at, leader, term }, index) =>
      bar("led", at, terms[index + 1]?.at ?? group.at, names.indexOf(leader) * LANE + 8, LANE - 8, `${leader} led in term ${term}`)),
    [...terms, ...outages(group)].filter(({ gapMs }) => gapMs)
      .map(({ at, gapMs }) => bar("gap", at - gapMs, at, 4, names.length * LANE, `writes stalled for ${duration(gapMs)}`)),
    svg("line", { class: "axis", x1: LEFT, x2: RIGHT, y1: base, y2: base }),
    ["start", "middle", "middle", "middle", "end"].map((anchor, step) => {
      const time = from + (span * step) / 4;
      return svg("text", { x: x(time), y: base + 14, "text-anchor": anchor }, new Date(time).toLocaleTimeString());
    }));
}

// The longest stall of the last minutes, if there was any.
export function stallBadge(group, minutes) {
  const recent = [...elections(group), ...outages(group)].filter(({ at, gapMs }) => gapMs && at >= group.at - minutes * 60_000);
  const [longest] = recent.sort((a, b) => b.gapMs - a.gapMs);
  return longest && badge(`writes stalled for ${duration(longest.gapMs)} at ${new Date(longest.at - longest.gapMs).toLocaleTimeString()}`, "warn");
}

function changeTable(group) {
  const rows = [...elections(group), ...outages(group)].sort((a, b) => b.at - a.at).slice(0, SHOWN).map(({ at, text, term, gapMs }) => [
    sortKey(at, dateTime(at)), text, term,
    Number.isFinite(gapMs) ? h("span", { class: "bad" }, duration(gapMs)) : h("span", { class: "faint" }, "not measured"),
  ]);
  return table(["Time", "What happened", "Term", "Writes stalled for"], rows, "No change has been seen.");
}

export function failovers(state, group) {
  return [
    h("h2", null, `Failovers as seen by ${group.answeredBy} `, select("span", "Time span", SPANS, state.minutes, (minutes) => state.set({ minutes }))),
    h("div", { class: "scroll", tabindex: 0, role: "group", "aria-label": "Failovers" }, chart(group, state.minutes)),
    h("div", { id: "changes" }, changeTable(group)),
  ];
}
