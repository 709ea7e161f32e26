// Which data goes with an object. The cases are those that pruning and rollbacks
// leave alone (src/kubernetes/pipeline, releases/protect.rs). What cannot be read counts as data.

import { json } from "./api.js";
import { CLAIMS, NAMESPACES, VOLUMES, apiPath, qualified, resourceName } from "./kinds.js";
import { lossesOf, ordinalOf } from "./manifest-checks.js";
import { age } from "./units.js";

const MAX_LISTED = 2_000;
const MAX_DESCRIBED = 20;
const MAX_OWNERS = 100;

// Calls `load` once for each key.
function cached(load) {
  const results = new Map();
  return (key) => results.get(key) ?? results.set(key, load(key)).get(key);
}

async function list(kind, namespace) {
  const { items, metadata } = await json(`${apiPath(kind, { namespace })}?limit=${MAX_LISTED}`);
  if (metadata.continue) throw new Error(`there are more than ${MAX_LISTED} ${kind.plural}`);
  return items;
}

const backupsIn = (namespace) => json(`/barque/v1/volume-backups?${new URLSearchParams({ namespace })}`);

// `current` is the backup that the present data descends from. The newest may be an earlier claim's.
const lastBackup = (backups, { name, uid }) => backups.then(({ enabled, items }) => {
  const current = items.find((item) => item.claim === name && item.claimUid === uid)?.lineage?.current;
  if (current) return `Its last backup is ${age(current.time * 1000)} old.`;
  return enabled ? "No backup of its present data is known." : "The cluster does not back up volumes.";
}).catch((error) => `Its backups cannot be read: ${error.message}.`);

const isRetained = (volume) => volume.spec.persistentVolumeReclaimPolicy === "Retain";

async function fateOf({ spec: { volumeName } }) {
  if (!volumeName) return "It has no volume yet.";
  return json(apiPath(VOLUMES, { name: volumeName })).then(
    (volume) => (isRetained(volume) ? `Its data stays in the volume ${volumeName}, whose reclaim policy is Retain.` : "Its data is deleted."),
    (error) => `Expect its data to be deleted: the reclaim policy of its volume cannot be read (${error.message}).`);
}

async function describeClaims(claims) {
  const backups = cached(backupsIn);
  const lines = await Promise.all(claims.slice(0, MAX_DESCRIBED).map(async (claim) => {
    const { metadata, spec, status } = claim;
    const size = status?.capacity?.storage || spec.resources?.requests?.storage;
    const facts = await Promise.all([fateOf(claim), lastBackup(backups(metadata.namespace), metadata)]);
    return `Claim ${qualified(metadata)} (${size}): ${facts.join(" ")}`;
  }));
  return claims.length > MAX_DESCRIBED ? [...lines, `${claims.length - MAX_DESCRIBED} more claims.`] : lines;
}

const cannotTell = (error) => [`Which data goes cannot be told: ${error.message}.`];

// A line for each claim of a namespace whose name `isLost` accepts.
export const describeClaimsIn = (namespace, isLost) =>
  list(CLAIMS, namespace).then((claims) => describeClaims(claims.filter((claim) => isLost(claim.metadata.name)))).catch(cannotTell);

// The losses of a dry run's items, each with a line for every claim that goes.
export const describeLosses = (items) =>
  Promise.all(lossesOf(items).map(async (loss) => ({ ...loss, claims: loss.isLost ? await describeClaimsIn(loss.namespace, loss.isLost) : [] })));

// A function that finds the objects whose chain of owners has one that `isDeleted` accepts.
function dependentsOf(isDeleted) {
  const read = cached(json);
  const seen = new Set();
  async function ownerOf({ apiVersion, kind, name, uid }, namespace) {
    if (seen.add(uid).size > MAX_OWNERS) throw new Error(`more than ${MAX_OWNERS} objects own data`);
    const [group, version] = apiVersion.includes("/") ? apiVersion.split("/") : ["", apiVersion];
    try {
      const resource = (await read(apiPath({ group, version }))).resources.find((other) => other.kind === kind && !other.name.includes("/"));
      return resource && await read(apiPath({ group, version, plural: resource.name, namespaced: resource.namespaced }, { namespace, name }));
    } catch (error) {
      if (error.status === 404) return undefined;
      throw error;
    }
  }
  async function depends({ metadata }, visited) {
    for (const reference of metadata.ownerReferences || []) {
      if (isDeleted(reference)) return true;
      // A Pod's own claims are ephemeral.
      if ((reference.apiVersion === "v1" && reference.kind === "Pod") || visited.has(reference.uid)) continue;
      const owner = await ownerOf(reference, metadata.namespace);
      if (owner && await depends(owner, visited.add(reference.uid))) return true;
    }
    return false;
  }
  return async (objects) => {
    const verdicts = await Promise.all(objects.map((object) => depends(object, new Set())));
    return objects.filter((_, index) => verdicts[index]);
  };
}

// What the garbage collector and a StatefulSet's policy delete with an object.
async function dependentData(kind, object) {
  const { metadata, spec } = object;
  const resource = resourceName(kind);
  const isDefined = (owner) => resource === "customresourcedefinitions.apiextensions.k8s.io" && owner.kind === spec.names.kind && owner.apiVersion.startsWith(`${spec.group}/`);
  const owned = dependentsOf((owner) => owner.uid === metadata.uid || isDefined(owner));
  // Only what is cluster-scoped can own a Namespace or a volume.
  const listIfClusterScoped = (other) => (kind.namespaced ? [] : list(other).then(owned));
  const [claims, namespaces, volumes] = await Promise.all([list(CLAIMS, metadata.namespace), listIfClusterScoped(NAMESPACES), listIfClusterScoped(VOLUMES)]);
  const doomed = namespaces.map((namespace) => namespace.metadata.name);
  const isByPolicy = (claim) => deletesClaims(resource, object) && ordinalOf(object, claim.metadata.name) !== undefined;
  const lost = new Set([...await owned(claims), ...claims.filter((claim) => doomed.includes(claim.metadata.namespace) || isByPolicy(claim))]);
  // `ownData` describes those of a deleted Namespace, which needs no right beyond it.
  const isElsewhere = (claim) => resource !== "namespaces" || claim.metadata.namespace !== metadata.name;
  return [
    ...namespaces.map((namespace) => `It owns the namespace ${namespace.metadata.name}, which is deleted with all that is in it.`),
    ...volumes.map((volume) => `It owns the volume ${volume.metadata.name}, which is deleted too.`),
    ...await describeClaims([...lost].filter(isElsewhere)),
  ];
}

const deletesClaims = (resource, { spec }) => resource === "statefulsets.apps" && spec.persistentVolumeClaimRetentionPolicy?.whenDeleted === "Delete";

async function volumeData(volume) {
  const { claimRef } = volume.spec;
  const fate = isRetained(volume) ? "Its data stays on the storage, but the cluster no longer knows where." : "Its data is deleted.";
  return [fate, ...(claimRef ? [`It is the volume of the claim ${qualified(claimRef)}. ${await lastBackup(backupsIn(claimRef.namespace), claimRef)}`] : [])];
}

async function definedObjects({ spec: { group, versions, names: { kind, plural } } }) {
  const version = (versions.find((candidate) => candidate.served) || versions[0]).name;
  const count = await json(`${apiPath({ group, version, plural })}?limit=1`).then(
    ({ items, metadata }) => (metadata.continue && !metadata.remainingItemCount ? "several" : items.length + (metadata.remainingItemCount ?? 0)),
    (error) => `their number cannot be told, ${error.message}`);
  return [`All objects of the kind ${kind} are deleted, in every namespace (now: ${count}).`];
}

async function ownData(resource, object) {
  switch (resource) {
    case "persistentvolumeclaims": return describeClaims([object]);
    case "persistentvolumes": return volumeData(object);
    case "namespaces": return ["Every object in it is deleted, with its Secrets and the history of its releases.", ...await describeClaimsIn(object.metadata.name, () => true)];
    case "customresourcedefinitions.apiextensions.k8s.io": return definedObjects(object);
    case "volumesnapshots.snapshot.storage.k8s.io":
    case "volumesnapshotcontents.snapshot.storage.k8s.io": return ["The snapshot's data is deleted, unless the deletion policy of its content is Retain."];
    default: return deletesClaims(resource, object) ? ["Its policy deletes its claims with it."] : [];
  }
}

// A line for each thing that deleting an object may destroy. Empty only if that is known to be nothing.
export async function dataOf(kind, object) {
  const isKept = object.metadata.annotations?.["helm.sh/resource-policy"]?.trim().toLowerCase() === "keep";
  const [own, dependent] = await Promise.all([ownData(resourceName(kind), object), dependentData(kind, object).catch(cannotTell)]);
  return [...own, ...dependent, ...(isKept ? ["Its helm.sh/resource-policy is keep."] : [])];
}
