// The last hour of CPU and memory use of a workload or a node, as charts and as text.

import { json } from "./api.js";
import { deploysOf, isCurrent, latestDeploys, pointsOf, runsOf, scaleTop } from "./chart-data.js";
import { plotPanel } from "./chart-plot.js";
import { h } from "./dom.js";
import { PODS, REPLICA_SETS, REVISIONS } from "./kinds.js";
import { notice, unavailable } from "./parts.js";
import { groupBy } from "./status.js";
import { bytes, clockTime, cores } from "./units.js";

const PERIOD_MS = 10_000;
const MAX_LISTED_GAPS = 5;
const RANGES = [[15, "15 minutes"], [60, "1 hour"]];
// `unit` converts a sample's amount, `floor` is the least scale, and `steps` are the distances that ticks may have.
const RESOURCES = [
  { field: "cpu", title: "CPU", format: cores, unit: 1e-9, floor: 0.01, steps: [-3, -2, -1, 0, 1, 2, 3, 4, 5].flatMap((power) => [1, 2, 5].map((digit) => Number(`${digit}e${power}`))) },
  { field: "memory", title: "Memory", format: bytes, unit: 1, floor: 2 ** 20, steps: Array.from({ length: 36 }, (_, power) => 2 ** (power + 16)) },
];

const at = (seconds) => clockTime(seconds * 1_000, { hasSeconds: true });
const faint = (...text) => h("p", { class: "faint" }, text);
const controllerOf = (object) => object.metadata.ownerReferences?.find((owner) => owner.controller);

async function load(path) {
  try {
    return await json(path);
  } catch (error) {
    if (error.status === 403) return { problem: `You may not read CPU and memory use: ${error.message}` };
    throw error;
  }
}

function chart(state, subject, resource, { from, to, runs, deploys, isLive }) {
  const { field, title, format, floor } = resource;
  const points = pointsOf(runs, resource, subject.isPartial);
  const top = scaleTop(points, floor, state.chartsShowLimits);
  const use = ({ used, share }) => `${format(used)}${share && ` (only ${share})`}`;
  const key = `chart/${field}${subject.path}`;
  const placeholder = state.panel(key, () => plotPanel(resource, (point) => `${at(point.time)}: ${use(point)}`));
  state.kept.get(key).show({ from, to, top, points, deploys });

  const latest = points.at(-1);
  const peak = points.reduce((highest, point) => (point.used > highest.used ? point : highest));
  const reference = (value) => (value === null ? "none" : `${format(value)}${value > top ? ", above the chart" : ""}`);
  const row = (name, stroke, text) => [h("dt", null, h("span", { class: `chart-key ${stroke}` }), name), h("dd", { "data-figure": name }, text)];
  return h("figure", { class: "chart", "data-chart": field },
    h("figcaption", null, title),
    placeholder,
    h("dl", null,
      row("Use", "used", isLive ? use(latest) : `unknown; ${use(latest)} at ${at(latest.time)}`),
      row("Peak", "", `${use(peak)} at ${at(peak.time)}`),
      row("Requests", "requests", reference(latest.requests)),
      row(subject.limitName, "limit", reference(latest.limit))));
}

function gapText({ from, runs, isLive }) {
  const gaps = runs.slice(1).map((run, index) => `from ${at(runs[index].at(-1).time)} to ${at(run[0].time)}`);
  if (!isLive) gaps.push(`since ${at(runs.at(-1).at(-1).time)}`);
  const [[first]] = runs;
  return [
    first.time - from > 2 * first.periodSeconds && `This master has no samples before ${at(first.time)}. `,
    gaps.length === 0 ? "No gaps." : `${gaps.length} ${gaps.length === 1 ? "gap" : "gaps"}: ${gaps.length > MAX_LISTED_GAPS ? "the latest " : ""}${gaps.slice(-MAX_LISTED_GAPS).join(", ")}.`,
  ];
}

// `sources` are where the deploys come from: one that is not loaded must not read as no deploys.
function deployText({ shown, omitted }, sources) {
  const missing = sources.find((source) => !source.loaded);
  const list = shown.map(({ time, label, isLatestTime }) => `${label} ${isLatestTime ? "before" : "at"} ${at(time)}`).join(", ");
  return [
    list && `Deploys: ${omitted ? `${omitted} earlier ones, ` : ""}${list}. `,
    missing?.error && `Deploys may be missing: ${missing.error}`,
  ];
}

function controls(state, minutes) {
  const toggle = (text, isOn, changes) => h("button", { type: "button", "data-choice": text, "aria-pressed": String(isOn), onclick: () => state.set(changes) }, text);
  return h("div", { class: "actions", role: "group", "aria-label": "Chart options" },
    RANGES.map(([value, text]) => toggle(text, value === minutes, { chartMinutes: value })),
    toggle("Scale to limits", Boolean(state.chartsShowLimits), { chartsShowLimits: !state.chartsShowLimits }));
}

function content(state, subject) {
  const source = state.poll(subject.path, () => load(subject.path), PERIOD_MS);
  if (!source.loaded) return unavailable(source, "CPU and memory use");
  const history = source.value;
  if (history.problem) return notice(history.problem);
  const warnings = [
    Boolean(source.error) && notice(`Not current: ${source.error}`),
    history.isTruncated && notice(`The cluster has more ${subject.plural} than a master keeps a history for, so samples may be missing here.`),
  ];
  if (!history.samples.some((sample) => sample.memory)) return [warnings, !history.isTruncated && faint(`No samples yet. ${subject.whyEmpty}`)];

  const minutes = state.chartMinutes ?? 60;
  const from = history.now - minutes * 60;
  const runs = runsOf(history.samples, from);
  if (runs.length === 0) return [warnings, controls(state, minutes), faint(`No samples in the last ${minutes} minutes.`)];
  const deploys = latestDeploys(subject.deploys(history.samples), from);
  const period = { from, to: history.now, runs, deploys: deploys.shown, isLive: isCurrent(history) && !source.error };
  const partial = runs.flat().filter(subject.isPartial).length;
  return [
    // In one element, so that a new warning does not replace the focused button.
    h("div", null, warnings),
    controls(state, minutes),
    h("div", { class: "chart-pair" }, RESOURCES.map((resource) => chart(state, subject, resource, period))),
    h("p", { class: "chart-notes faint prose" },
      `${subject.scope} `,
      deployText(deploys, subject.sources),
      gapText(period),
      partial > 0 && [" ", h("span", { class: "chart-key partial" }), `${partial} ${partial === 1 ? "sample lacks" : "samples lack"} some of the Pods.`]),
  ];
}

const charts = (state, subject) => h("div", { class: "charts" }, content(state, subject));
const usagePath = (...segments) => `/barque/v1/usage/${segments.map(encodeURIComponent).join("/")}`;

export function workloadCharts(state, kind, object) {
  if (kind.plural === "cronjobs") return faint("Each of its Jobs has its own charts.");
  const { namespace, uid } = object.metadata;
  const sources = kind.history ? [state.watch(kind.history)] : [];
  return charts(state, {
    path: usagePath("workloads", namespace, uid),
    plural: "workloads",
    limitName: "Limit",
    scope: "All figures are totals of its Pods.",
    whyEmpty: "The first comes within a minute or two after a Pod or this master has started.",
    isPartial: (sample) => sample.measured < sample.running,
    sources,
    deploys: (samples) => deploysOf(sources.flatMap((source) => source.list()).filter((revision) => controllerOf(revision)?.uid === uid), samples),
  });
}

// The deploys of the workloads that have Pods on a node.
function nodeDeploys(pods, revisions) {
  const owners = new Set(pods.map((pod) => controllerOf(pod)?.uid));
  const byWorkload = groupBy(revisions.filter(controllerOf), (revision) => controllerOf(revision).uid);
  // A Deployment's Pods belong to its ReplicaSets.
  const present = [...byWorkload].filter(([uid, own]) => owners.has(uid) || own.some((revision) => owners.has(revision.metadata.uid)));
  return present.flatMap(([, own]) => deploysOf(own).map((deploy) => ({ ...deploy, label: `${controllerOf(own[0]).name} ${deploy.label}` })));
}

export function nodeCharts(state, node) {
  const { name } = node.metadata;
  const sources = [PODS, REPLICA_SETS, REVISIONS].map((kind) => state.watch(kind));
  const [pods, ...revisions] = sources;
  return charts(state, {
    path: usagePath("nodes", name),
    plural: "nodes",
    limitName: "Allocatable",
    scope: "Use is that of the whole machine.",
    whyEmpty: "The first comes within a minute or two after the node's agent or this master has started.",
    isPartial: () => false,
    sources,
    deploys: () => nodeDeploys(pods.list().filter((pod) => pod.spec.nodeName === name), revisions.flatMap((source) => source.list())),
  });
}
