// The findings of `barque cluster status`, and who is told of them.

import { json } from "./api.js";
import { badge, h } from "./dom.js";
import { notice, unavailable } from "./parts.js";
import { dateTime, elapsed } from "./units.js";

const PATH = "/barque/v1/cluster?full=true";
const PERIOD_MS = 15_000;
const MAX_FINDINGS = 50;
const MAX_APPLICATIONS = 10;

// A missing or unknown severity counts as a warning.
export const severityRank = ({ severity }) => (severity === "critical" ? 0 : severity === "info" ? 2 : 1);
const tone = (item) => ["bad", "warn", "faint"][severityRank(item)];
export const severityBadge = (item) => item.severity && badge(item.severity, tone(item));

const worstFirst = (findings) => [...findings].sort((a, b) => severityRank(a) - severityRank(b));
const countBadge = (findings) => badge(`${findings.length} found`, tone(worstFirst(findings)[0]));

// Ages end at `checkedAt`: whether a problem has lasted beyond that is not known.
export function findingList(findings, limit, checkedAt) {
  return [
    worstFirst(findings).slice(0, limit).map(({ severity, problem, since, impact, remedy }) => h("div", { class: "finding" },
      h("div", null, severityBadge({ severity }), " ", problem, since && " \u00b7 ",
        since && h("time", { class: "faint", title: `since ${dateTime(since)}` }, `for ${elapsed(checkedAt - Date.parse(since))}`)),
      impact && h("div", null, `Impact: ${impact}`),
      remedy && h("div", { class: "faint" }, `Fix: ${remedy}`))),
    findings.length > limit && h("p", { class: "faint" }, `First ${limit} of ${findings.length}; see barque cluster status.`),
  ];
}

export const clusterStatus = (state) => state.poll(PATH, async () => ({ ...await json(PATH), checkedAt: Date.now() }), PERIOD_MS);

// `down` names what the page shows as down. The page learns of that sooner than the check does.
export function problemPanel(state, down) {
  const status = clusterStatus(state);
  status.reloadOn(down.join());
  if (!status.loaded) return [h("h2", null, "Problems ", badge("not checked", "faint")), unavailable(status, "Problems")];
  const { findings, applications, summary, checkedAt } = status.value;
  const isPartial = [...findings, ...applications].some(({ code }) => code === "NotChecked");
  const isBehind = findings.length === 0 && down.length > 0;
  const doubt = status.error || state.isStale || isBehind ? "not current" : isPartial && "partly checked";
  return [
    h("h2", null, "Problems ", findings.length > 0 ? countBadge(findings) : !doubt && badge("none", "good"), " ", doubt && badge(doubt, "warn")),
    status.error ? notice(`Last checked ${dateTime(checkedAt)}: ${status.error}`)
      : h("p", { id: "checked", class: "faint" }, `Checked ${elapsed(Date.now() - checkedAt)} ago.`, isBehind && ` That check does not report that ${down.join(" and ")}.`),
    findingList(findings, MAX_FINDINGS, checkedAt),
    h("p", { id: "notifications", class: !summary.notifications && "warn" }, "Notifications: ", summary.notifications || "nobody is notified; see docs/operate/notifications.md"),
    applications.length > 0 && h("div", { id: "applications" },
      h("h2", null, "Failing applications ", countBadge(applications)), findingList(applications, MAX_APPLICATIONS, checkedAt)),
  ];
}
