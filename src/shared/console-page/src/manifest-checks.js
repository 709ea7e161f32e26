// What `barque apply` would do beyond the route, and which data an apply destroys,
// judged by the items of a dry run. Pure.

import { qualified } from "./kinds.js";
import { contentOf, isSecret, replacedKeys } from "./manifest-changes.js";

const COMMAND = "barque apply -f FILE";
// How the name of a shipped image begins.
const SHIPPED = "shipped.barque.internal/";
const CONTAINERS_OF_DATA = ["PersistentVolumeClaim", "PersistentVolume", "Namespace", "CustomResourceDefinition"];

const annotationsOf = (object) => object?.metadata?.annotations || {};
const podSpec = (object) => (object.spec?.template || object.spec?.jobTemplate?.spec?.template || object).spec || {};
const containersOf = (object) => [podSpec(object).containers, podSpec(object).initContainers].filter(Array.isArray).flat();
const isHook = (object) => !["Namespace", "CustomResourceDefinition"].includes(object.kind) && Boolean(annotationsOf(object)["helm.sh/hook"]?.trim());
const isStatefulSet = (object) => object.apiVersion === "apps/v1" && object.kind === "StatefulSet";
const withObjects = (items) => items.filter((item) => item.object);
const updates = (items) => withObjects(items).filter((item) => item.result === "configured" && item.previous);

// Why only the command may apply these objects. The route would start them all at once.
export function refusalsOf(items) {
  return withObjects(items).flatMap(({ name, object }) => {
    if (isHook(object)) return [`${name} is a Helm hook, and only the command runs hooks in their phases: ${COMMAND}`];
    return annotationsOf(object)["barque.dev/run-first"] === "true" ? [`${name} must run before the rest, and only the command does that: ${COMMAND}`] : [];
  });
}

// The rule of the command's image check.
function stopsFirst({ apiVersion, kind, spec }) {
  if (apiVersion !== "apps/v1" || spec.replicas === 0 || spec.paused || spec.updateStrategy?.type === "OnDelete") return false;
  const { maxSurge, maxUnavailable } = (spec.strategy || spec.updateStrategy)?.rollingUpdate || {};
  const hasNoSurge = [undefined, 0, "0%"].includes(maxSurge);
  if (kind !== "Deployment") return kind === "StatefulSet" || (kind === "DaemonSet" && hasNoSurge);
  const annotations = annotationsOf(spec.template);
  const isUnique = Boolean(annotations["barque.dev/unique"]) || annotations["barque.dev/failover"] === "fence";
  return hasNoSurge || isUnique || maxUnavailable === "100%" || maxUnavailable >= spec.replicas;
}

function imageWarnings({ name, previous, object }) {
  const before = new Map(containersOf(previous).map((container) => [container.name, String(container.image)]));
  const changes = containersOf(object).map((container) => [before.get(container.name) ?? "", String(container.image)]).filter(([old, next]) => old !== next);
  const loses = (has) => changes.some(([old, next]) => has(old) && !has(next));
  return [
    changes.length > 0 && stopsFirst(object) && `${name} stops a Pod before its replacement has the new image. Only the command first checks that the node can get it: ${COMMAND}`,
    loses((image) => image.startsWith(SHIPPED)) && `${name} loses its shipped image. To keep one: ${COMMAND} --ship IMAGE`,
    loses((image) => image.includes("@")) && `${name} loses its pinned image. To keep one: ${COMMAND} --pin-images`,
  ];
}

// A chart that is rendered without the cluster makes up new passwords.
function chartWarning({ name, previous, object }, objects) {
  const isOfChart = ({ metadata: { labels = {} } }) => labels["helm.sh/chart"] || [labels["app.kubernetes.io/managed-by"], labels.heritage].includes("Helm");
  const hasClaim = (workload) => workload.spec?.volumeClaimTemplates?.length > 0 || [podSpec(workload).volumes].flat().some((volume) => volume?.persistentVolumeClaim);
  const reads = (workload) => contentOf(workload).split("\n").some((line) => /(name|secretName): "?([^"]+)"?$/.exec(line)?.[2] === object.metadata.name);
  if (!isSecret(object) || !objects.some(isOfChart) || !objects.some((workload) => hasClaim(workload) && reads(workload))) return false;
  const keys = object.data ? replacedKeys(previous, object).join(", ") : "values that you may not read";
  return keys && `This apply replaces ${keys} in ${name}, which a workload with a claim uses. If the chart generates these values, the data may still need the old ones.`;
}

function storageWarning({ name, previous, object }) {
  const { kind, spec } = object;
  if (kind === "CustomResourceDefinition") {
    const versions = (definition) => contentOf({ metadata: {}, versions: definition.spec.versions });
    return versions(previous) !== versions(object) && `${name} gets another schema. Its objects lose the fields that the schema no longer has.`;
  }
  const deletes = (set) => Object.values(set.spec.persistentVolumeClaimRetentionPolicy || {}).filter((policy) => policy === "Delete").length;
  if (isStatefulSet(object)) return deletes(object) > deletes(previous) && `${name} will delete its claims when it is deleted or scaled down.`;
  return kind === "PersistentVolume" && stopsRetaining(previous, spec) && `${name} will lose its data when its claim is deleted.`;
}

const stopsRetaining = (volume, spec) => volume.spec.persistentVolumeReclaimPolicy === "Retain" && spec.persistentVolumeReclaimPolicy !== "Retain";

// The Service of a Compose service names its workload.
function composeJobWarning({ name, object }, objects) {
  const isNamed = (service) => annotationsOf(service)["barque.dev/workload"]?.toLowerCase() === `job/${object.metadata.name}`;
  return object.kind === "Job" && objects.some(isNamed) && `${name} starts with the rest, and is not replaced if it has failed. To run it first, use barque apply in the Compose project's directory.`;
}

export function cautionsOf(items) {
  const objects = withObjects(items).map((item) => item.object);
  return [
    ...updates(items).flatMap((item) => [...imageWarnings(item), chartWarning(item, objects), storageWarning(item)]),
    ...withObjects(items).map((item) => composeJobWarning(item, objects)),
  ].filter(Boolean);
}

const ordinals = ({ spec }) => [spec.ordinals?.start ?? 0, (spec.ordinals?.start ?? 0) + (spec.replicas ?? 1)];

// The ordinal of a StatefulSet's claim; nothing for another claim.
export function ordinalOf(set, claimName) {
  const prefixes = (set.spec.volumeClaimTemplates || []).map((template) => `${template.metadata.name}-${set.metadata.name}-`);
  const prefix = prefixes.find((start) => claimName.startsWith(start) && /^\d+$/.test(claimName.slice(start.length)));
  return prefix === undefined ? undefined : Number(claimName.slice(prefix.length));
}

function lossOf({ name, previous, object }) {
  const { kind, metadata, spec } = object;
  const loss = (reason, namespace, isLost) => [{ name: metadata.name, reason, namespace, isLost }];
  if (isStatefulSet(object) && spec.volumeClaimTemplates?.length > 0) {
    const [[start, end], [oldStart, oldEnd]] = [ordinals(object), ordinals(previous)];
    const deletes = [object, previous].some((set) => set.spec.persistentVolumeClaimRetentionPolicy?.whenScaled === "Delete");
    const isLost = (claim) => ordinalOf(object, claim) < start || ordinalOf(object, claim) >= end;
    if (deletes && oldEnd > oldStart && (start > oldStart || end < oldEnd)) return loss(`${name} is scaled down, and its policy deletes the claims of the replicas that go.`, metadata.namespace, isLost);
  }
  if (kind === "PersistentVolume" && stopsRetaining(previous, spec) && spec.claimRef && previous.status?.phase !== "Bound") {
    return loss(`${name} was kept after its claim ${qualified(spec.claimRef)}. The new reclaim policy deletes its data now.`);
  }
  const isNew = ({ uid }) => !previous.metadata.ownerReferences?.some((owner) => owner.uid === uid);
  if (CONTAINERS_OF_DATA.includes(kind) && metadata.ownerReferences?.some(isNew)) {
    const reason = `${name} gets a new owner. It is deleted with that owner, and at once if the owner does not exist.`;
    return kind === "PersistentVolumeClaim" ? loss(reason, metadata.namespace, (claim) => claim === metadata.name) : loss(reason);
  }
  return [];
}

// Each has the object's `name` and a `reason`. If claims go, `isLost` picks them by name from `namespace`.
export const lossesOf = (items) => updates(items).flatMap(lossOf);
