// PersistentVolumeClaims, and the Pods that use them.

import { badge, table } from "./dom.js";
import { CLAIMS, NODES, PODS, VOLUMES, qualified } from "./kinds.js";
import { byName, created, filtered, link, stacked, statusBadge, unavailable } from "./parts.js";
import { groupBy, isFinished, podStatus } from "./status.js";
import { bytes, quantity } from "./units.js";

function mounts(pod) {
  const { namespace, name } = pod.metadata;
  return (pod.spec.volumes || []).filter((volume) => volume.persistentVolumeClaim || volume.ephemeral)
    .map((volume) => ({ pod, claim: `${namespace}/${volume.persistentVolumeClaim?.claimName || `${name}-${volume.name}`}` }));
}

// Bound says nothing about whether the volume can be reached, so it is not green.
export function claimBadge({ metadata, status }) {
  const phase = metadata.deletionTimestamp ? "Terminating" : status?.phase;
  return badge(phase, { Bound: "faint", Lost: "bad" }[phase] || "warn");
}

export const claimSize = ({ spec, status }) => bytes(quantity(status?.capacity?.storage || spec.resources?.requests?.storage));

export function claimList(state) {
  const [claims, nodes] = [state.watch(CLAIMS), state.watch(NODES)];
  const users = groupBy(state.watch(PODS).list().filter((pod) => !isFinished(pod)).flatMap(mounts), (mount) => mount.claim);
  const row = (claim) => {
    const { metadata, spec } = claim;
    return [metadata.namespace, link(CLAIMS, metadata), claimBadge(claim), claimSize(claim), stacked(spec.accessModes || []), spec.storageClassName,
      link(VOLUMES, { name: spec.volumeName }),
      stacked((users.get(qualified(metadata)) || []).map(({ pod }) => [link(PODS, pod.metadata), " ", statusBadge(podStatus(pod, nodes))])), created(claim)];
  };
  return unavailable(claims, "Claims") || filtered(state, claims.list().sort(byName), (claim) => `${qualified(claim.metadata)} ${claim.status?.phase}`,
    (shown) => table(["Namespace", "Name", "Status", "Size", "Access", "Class", "Volume", "Used by", "Age"], shown.map(row), "No claims."));
}
