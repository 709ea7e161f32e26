// The findings of `barque cluster status` that concern one release, chosen by their subjects and objects.

import { badge, h } from "./dom.js";
import { qualified } from "./kinds.js";
import { unavailable } from "./parts.js";
import { clusterStatus, findingList } from "./problems.js";
import { dateTime } from "./units.js";

const MAX_FINDINGS = 10;
const UNHEALTHY = ["Waiting", "Failed", "Deleted"];
const CLAIM_AREAS = ["storage", "volume-backups"];

function concerns(newest, { workloads, addresses, claims }) {
  const existing = workloads.map(({ live }) => live).filter(Boolean);
  const cronJobs = newest.objects.filter(({ storage }) => storage === "cronjobs.batch").map((member) => ({ ...member, kind: "CronJob" }));
  const subjects = new Set([...existing, ...addresses, ...cronJobs].map((object) => `${object.kind} ${qualified(object)}`));
  const [nodes, claimNames] = [new Set(existing.flatMap((live) => live.nodes)), claims.map(qualified)];
  return ({ area, subject = "", objects = [] }) => [subject, ...objects].some((name) => subjects.has(name)
    || (area === "nodes" && nodes.has(name))
    // The subject of a volume's copy is its claim and its id.
    || (CLAIM_AREAS.includes(area) && claimNames.some((claim) => name === claim || name.startsWith(`${claim} `))));
}

// Such a finding stands for workloads that it names only in its text, or not at all.
const mayCoverAny = ({ impact, code, subject }) => Boolean(impact) || code === "MoreApplications" || (code === "CronJobFailing" && !subject);

export function problemSection(state, newest, status) {
  const cluster = clusterStatus(state);
  if (!cluster.loaded) return [h("h2", null, "Problems ", badge("not checked", "faint")), unavailable(cluster, "Problems")];
  const { findings = [], applications, checkedAt } = cluster.value;
  const all = [...findings, ...applications || []];
  const own = all.filter(concerns(newest, status));
  const others = all.filter((finding) => !own.includes(finding) && mayCoverAny(finding));
  const isPartial = !applications || others.length > 0 || all.some(({ code }) => code === "NotChecked");
  const doubt = cluster.error || state.isStale ? "not current" : isPartial && "partly checked";
  // The status reports a workload only once it has lacked replicas for a while, so its silence is not green.
  const unhealthy = status.workloads.filter(({ condition }) => UNHEALTHY.includes(condition)).map(({ title }) => title);
  const count = own.length > 0 ? badge(`${own.length} found`, "warn") : !doubt && unhealthy.length === 0 && badge("none reported", "faint");
  return [
    h("h2", null, "Problems ", count, " ", doubt && badge(doubt, "warn")),
    Boolean(cluster.error) && h("p", { class: "warn" }, `Last checked ${dateTime(checkedAt)}: ${cluster.error}`),
    own.length === 0 && unhealthy.length > 0 && h("p", { class: "warn" }, `Not healthy: ${unhealthy.join(", ")}. The cluster's status has no finding for it.`),
    findingList(own, MAX_FINDINGS, checkedAt),
    others.length > 0 && h("p", null, "Other ", h("a", { href: "#/" }, "problems of the cluster"), " affect workloads, perhaps also these."),
  ];
}
