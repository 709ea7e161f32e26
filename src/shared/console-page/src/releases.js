// Releases, and the page of one. Its verdicts are those of `barque ps`, `history` and `cluster status`.

import { workloadCharts } from "./charts.js";
import { badge, h, select, table } from "./dom.js";
import { INGRESSES, NAMESPACES, PODS, SERVICES, pagePath, qualified } from "./kinds.js";
import { logSection } from "./logs.js";
import { notice, podTable, stacked, unavailable } from "./parts.js";
import { kindOf, releaseActions, workloadActions } from "./release-actions.js";
import { isRemoved, newestRevisions, releaseAddress, releaseHistory, releaseStatus } from "./release-api.js";
import { problemSection } from "./release-problems.js";
import { appliedAge, phaseBadge, revisionSection } from "./release-revisions.js";
import { volumeSection } from "./release-volumes.js";
import { externalLink } from "./services.js";
import { UNKNOWN } from "./units.js";

const MAX_NAMESPACES = 50;
const TONES = { Healthy: "good", Waiting: "warn", Failed: "bad", Stopped: "warn", Replaced: "warn", Deleted: "bad" };

// What the user has unfolded or selected, by the page's source, which lives as long as the page is shown.
const choicesBySource = new WeakMap();

const stale = (source) => Boolean(source.error) && notice(`Not current: ${source.error}`);
// The key keeps a section's elements while others come and go.
const section = (name, ...content) => h("section", { id: `release-${name}`, "data-key": name }, content);

export function releaseList(state) {
  const all = state.namespace ? [state.namespace] : state.watch(NAMESPACES).list().map(({ metadata }) => metadata.name).sort();
  if (all.length === 0 || all.length > MAX_NAMESPACES) return notice("Select a namespace.");
  const releases = newestRevisions(state, all);
  if (!releases.loaded) return unavailable(releases, "Releases");
  const row = (newest) =>
    [h("a", { href: releaseAddress(newest) }, newest.name), newest.namespace, newest.revision, phaseBadge(newest), appliedAge(newest), newest.user, newest.message];
  return [stale(releases), table(["Release", "Namespace", "Revision", "Last rollout", "Age", "User", "Message"], releases.value.map(row), "No releases.")];
}

function serviceTable(state, workloads, isCurrent) {
  const row = (workload) => {
    const { title, condition, live } = workload;
    const verdict = h("div", { class: `prose ${(isCurrent && TONES[condition]) || "faint"}` }, workload.state);
    if (!live) return [title, verdict, UNKNOWN, UNKNOWN, UNKNOWN, ""];
    const images = live.images.map(({ reference, short }) => h("div", { class: "prose", title: reference }, short));
    return [h("a", { href: pagePath(kindOf(live), live) }, title), verdict, `${live.ready}/${live.wanted}`, live.restarts, images, workloadActions(state, workload)];
  };
  return table(["Name", "State", "Ready", "Restarts", "Images", ""], workloads.map(row), "No workloads.");
}

function addressSection(addresses) {
  const row = (route) => [
    h("a", { href: pagePath(route.kind === "Ingress" ? INGRESSES : SERVICES, route) }, route.title),
    [stacked(route.outside.map(({ text, url }) => externalLink(text, url))),
      [route.advice, ...route.skippedPorts].filter(Boolean).map((text) => h("div", { class: "prose warn" }, text))],
    stacked(route.inside),
  ];
  return addresses.length > 0 && [h("h2", null, "Addresses"), table(["Name", "Outside", "Inside the cluster"], addresses.map(row))];
}

function chartSection(state, workloads, choices) {
  const { title, live } = workloads.find((workload) => workload.title === choices.charted) || workloads[0];
  const [kind, options] = [kindOf(live), workloads.map((workload) => [workload.title, workload.title])];
  const objects = state.watch(kind);
  const choose = (chosen) => {
    choices.charted = chosen;
    state.set({});
  };
  return [
    h("h2", null, "CPU and memory ", select("charted", "Service", options, title, choose)),
    objects.get(live) ? workloadCharts(state, kind, objects.get(live)) : unavailable(objects, "Charts") || notice(`${title} does not exist.`),
    kind.history && h("p", { class: "faint" }, `The charts show the revisions of ${title}, which are numbered apart from the release's.`),
  ];
}

// The parts that need the status. Pods and charts come from watches, which cover only the selected namespace.
function liveSections(state, newest, status, choices) {
  const { workloads, addresses, claims } = status.value;
  const existing = workloads.filter(({ live }) => live);
  const watched = existing.filter(({ live }) => !state.namespace || state.namespace === live.namespace);
  const podsNow = () => (status.value?.workloads || []).flatMap(({ live }) => (live?.pods || []).map((name) => ({ namespace: live.namespace, name })))
    .map((metadata) => state.watch(PODS).get(metadata)).filter(Boolean);
  const outside = watched.length < existing.length && notice("Pods, charts and logs are shown only for the selected namespace.");
  return {
    summary: [
      section("services", h("h2", null, "Services"), stale(status), serviceTable(state, workloads, !status.error)),
      section("addresses", addressSection(addresses)),
      section("problems", problemSection(state, newest, status.value)),
      section("volumes", volumeSection(state, claims)),
      existing.length > 0 && section("pods", h("h2", null, "Pods"), outside, watched.length > 0 && podTable(state, podsNow())),
    ],
    history: watched.length > 0 && [
      section("charts", chartSection(state, watched, choices)),
      section("logs", h("h2", null, "Logs"), logSection(state, `release/${qualified(newest)}`, podsNow)),
    ],
  };
}

const withoutStatus = (status) => [
  section("services", h("h2", null, "Services"), unavailable(status, "Services, addresses, volumes and Pods")),
  section("problems", h("h2", null, "Problems ", badge("not checked", "faint"))),
];

// With a revision in the address, the page has only the revisions, with that one's changes unfolded.
export function releasePage(state, namespace, name, shown) {
  const history = releaseHistory(state, namespace, name);
  if (!history.loaded) return unavailable(history, "The release");
  const [newest] = history.value.revisions;
  if (!newest) return notice(`There is no release ${namespace}/${name} that you may read.`);
  let choices = choicesBySource.get(history);
  if (!choices || choices.shown !== shown) choicesBySource.set(history, choices = { shown, revision: shown, toggled: new Set() });
  // The phase is the outcome of that revision's rollout, so it stays "Healthy" while services are down.
  const phase = (newest.phase !== "Healthy" || isRemoved(newest)) && phaseBadge(newest);
  const heading = h("h2", null, "Release ", shown ? h("a", { href: releaseAddress(newest) }, qualified(newest)) : qualified(newest),
    h("span", { class: "faint" }, `, revision ${newest.revision} `), phase);
  const revisions = section("revisions", revisionSection(state, history.value, choices));
  if (shown) return [section("head", heading, stale(history)), revisions];
  const status = releaseStatus(state, newest);
  const live = status.loaded && liveSections(state, newest, status, choices);
  return [
    section("head", heading, releaseActions(state, newest, status.value?.workloads || []), stale(history),
      newest.phase === "Failed" && notice(`Revision ${newest.revision} has failed: ${newest.message}`),
      newest.phase === "Superseded" && history.value.hidden > 0
        && notice(`A newer revision has objects that you may not read. This page shows revision ${newest.revision}, so its states may be wrong.`),
      isRemoved(newest) && h("p", null, "Only what it kept is left. A rollback brings it back.")),
    live ? live.summary : withoutStatus(status), revisions, live && live.history,
  ];
}
