// Workloads with their Pods, revisions, charts and logs; scale, restart and roll back.

import { act, button, patch } from "./actions.js";
import { may } from "./api.js";
import { workloadCharts } from "./charts.js";
import { badge, h, table } from "./dom.js";
import { DEPLOYMENTS, PODS, WORKLOADS, qualified } from "./kinds.js";
import { logSection } from "./logs.js";
import { byName, created, filtered, link, notice, objectPage, podTable, statusBadge, unavailable } from "./parts.js";
import { scale } from "./release-actions.js";
import { releaseAddress, releasesOf } from "./release-api.js";
import { selects, workloadStatus } from "./status.js";

const CHANGE_CAUSE = "kubernetes.io/change-cause";

// `barque apply` pins each image to its digest.
const withShortDigest = ({ image = "" }) => image.replace(/(@sha256:\w{12})\w+$/, "$1…");
const images = (spec) => (spec?.jobTemplate?.spec || spec)?.template?.spec?.containers?.map(withShortDigest).join(", ");
const revisionOf = (revision) => revision.revision ?? Number(revision.metadata.annotations?.["deployment.kubernetes.io/revision"] || 0);
// A paused Deployment would take a new template and do nothing.
const mayRollOut = (kind, object) => Boolean(kind.history) && !object.spec.paused && may("patch", kind, object.metadata);

export function workloadList(state) {
  const all = WORKLOADS.flatMap((kind) => state.watch(kind).list().map((object) => ({ kind, object })));
  const missing = WORKLOADS.map((kind) => unavailable(state.watch(kind), `${kind.kind}s`)).find(Boolean);
  const row = ({ kind, object }) => [kind.kind, object.metadata.namespace, link(kind, object.metadata), statusBadge(workloadStatus(kind, object)), images(object.spec), created(object)];
  return filtered(state, all.sort((a, b) => byName(a.object, b.object)), ({ kind, object }) => `${kind.kind} ${qualified(object.metadata)}`,
    (shown) => [missing, table(["Kind", "Namespace", "Name", "Status", "Images", "Age"], shown.map(row), missing ? "" : "No workloads.")]);
}

function actions(state, kind, object) {
  const name = qualified(object.metadata);
  const scaleToInput = () => {
    const input = document.getElementById("replicas");
    if (input.reportValidity()) scale(state, { title: name, live: { ...object.metadata, kind: kind.kind } }, input.valueAsNumber);
  };
  const restart = () => {
    const annotations = { "kubectl.kubernetes.io/restartedAt": new Date().toISOString() };
    return patch(kind, object, "merge", { spec: { template: { metadata: { annotations } } } });
  };
  return h("div", { class: "actions" },
    kind.scales && may("patch", kind, object.metadata, "scale") && [
      h("input", { type: "number", min: 0, required: true, id: "replicas", value: object.spec.replicas, "aria-label": "Replicas" }),
      button(state, "Scale", scaleToInput),
    ],
    mayRollOut(kind, object) && button(state, "Restart", () => act(state, `Restart ${name}`, restart)),
    object.spec.paused && badge("rollouts are paused", "warn"),
    object.spec.updateStrategy?.type === "OnDelete" && badge("OnDelete: Pods change only when deleted", "warn"));
}

function rollBack(kind, object, revision) {
  // A ControllerRevision holds the patch that restores it.
  if (kind !== DEPLOYMENTS) return patch(kind, object, "strategic-merge", revision.data);
  const template = { ...structuredClone(revision.spec.template), $patch: "replace" };
  delete template.metadata.labels["pod-template-hash"];
  const annotations = { [CHANGE_CAUSE]: revision.metadata.annotations?.[CHANGE_CAUSE] ?? null };
  return patch(kind, object, "strategic-merge", { metadata: { annotations }, spec: { template } });
}

function history(state, kind, object) {
  const revisions = state.watch(kind.history);
  const own = revisions.list().filter((revision) => revision.metadata.ownerReferences?.some((owner) => owner.uid === object.metadata.uid));
  const rows = own.sort((a, b) => revisionOf(b) - revisionOf(a)).map((revision, index) => {
    const title = `Roll back ${qualified(object.metadata)} to revision ${revisionOf(revision)}`;
    const action = index === 0 ? "current" : mayRollOut(kind, object) && button(state, "Roll back", () => act(state, title, () => rollBack(kind, object, revision)));
    return [revisionOf(revision), link(kind.history, revision.metadata), images((revision.data || revision).spec), revision.metadata.annotations?.[CHANGE_CAUSE], created(revision),
      h("span", { "data-revision": revisionOf(revision) }, action)];
  });
  return [h("h2", null, "Revisions"), unavailable(revisions, "Revisions") || table(["Revision", "Name", "Images", "Cause", "Age", ""], rows)];
}

export function workloadPage(state, plural, namespace, name) {
  const kind = WORKLOADS.find((candidate) => candidate.plural === plural);
  if (!kind) return notice(`There is no workload kind ${plural}.`);
  return objectPage(state, kind, { namespace, name }, (object) => {
    const { selector } = object.spec;
    const isMember = ({ metadata }) => metadata.namespace === namespace && selects(selector, metadata.labels);
    const podsNow = () => state.watch(PODS).list().filter(isMember);
    const releases = releasesOf(state, kind, object.metadata);
    return [
      statusBadge(workloadStatus(kind, object)),
      h("div", { id: "release" }, releases.map((release) => h("p", null, "Part of the release ", h("a", { href: releaseAddress(release) }, qualified(release))))),
      actions(state, kind, object),
      selector && h("section", null, h("h2", null, "Pods"), podTable(state, podsNow())),
      kind.history && h("section", null, history(state, kind, object)),
      selector && [
        h("section", null, h("h2", null, "CPU and memory"), workloadCharts(state, kind, object)),
        h("section", null, h("h2", null, "Logs"), logSection(state, `workload/${object.metadata.uid}`, podsNow)),
      ],
    ];
  });
}
