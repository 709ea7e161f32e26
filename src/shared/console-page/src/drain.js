// Cordon and drain. Pods leave through the Eviction API, which enforces disruption budgets.

import { confirm, patch, runTask } from "./actions.js";
import { json, pause } from "./api.js";
import { h } from "./dom.js";
import { NODES, PODS, apiPath, qualified } from "./kinds.js";
import { isFinished, nodeFault } from "./status.js";

const RETRY_MS = 2_000;

export const cordon = (node, unschedulable) => patch(NODES, node, "merge", { spec: { unschedulable: unschedulable || null } });

const controller = (pod) => pod.metadata.ownerReferences?.find((owner) => owner.controller);
const isTransient = (error) => !error.status || error.status === 429 || error.status >= 500;
const uids = (pods) => new Set(pods.map((pod) => pod.metadata.uid));

// In all namespaces, whichever the page shows.
async function evictablePods(name) {
  const { items } = await json(`${apiPath(PODS)}?${new URLSearchParams({ fieldSelector: `spec.nodeName=${name}` })}`);
  return items.filter((pod) => controller(pod)?.kind !== "DaemonSet" && !pod.metadata.annotations?.["kubernetes.io/config.mirror"]);
}

// What kubectl would want --force or --delete-emptydir-data for.
function loss(pod) {
  if (isFinished(pod)) return "";
  return [!controller(pod) && "will not be replaced", pod.spec.volumes?.some((volume) => volume.emptyDir) && "loses its emptyDir data"].filter(Boolean).join(" and ");
}

// Resolves to what the Pod is waiting for.
async function evict({ metadata }) {
  if (metadata.deletionTimestamp) return "terminating";
  const { namespace, name, uid } = metadata;
  const body = { apiVersion: "policy/v1", kind: "Eviction", metadata: { namespace, name }, deleteOptions: { preconditions: { uid } } };
  try {
    await json(`${apiPath(PODS, metadata)}/eviction`, { method: "POST", body });
  } catch (error) {
    if (isTransient(error)) return error.message;
    // These mean that it is gone, or that another Pod has its name.
    if (error.status !== 404 && error.status !== 409) throw error;
  }
  return "terminating";
}

// One round of evictions. Resolves to the drain's result, or to nothing while Pods are left.
async function evictAll(state, name, targets, report, signal) {
  if (!(await json(apiPath(NODES, { name }))).spec.unschedulable) return { text: "stopped: the node was uncordoned", tone: "warn" };
  const pods = await evictablePods(name);
  const left = pods.filter((pod) => targets.has(pod.metadata.uid));
  if (pods.length === 0) return { text: "drained" };
  if (left.length === 0) return { text: `incomplete: ${pods.map((pod) => qualified(pod.metadata)).join(", ")} arrived meanwhile`, tone: "warn" };
  if (nodeFault(state.watch(NODES), name) && left.every((pod) => pod.metadata.deletionTimestamp)) {
    return { text: "Pods are evicted, but the node cannot confirm that they stopped", tone: "warn" };
  }
  const waiting = [];
  for (const pod of left) if (!signal.aborted) waiting.push(`${qualified(pod.metadata)}: ${await evict(pod)}`);
  report({ text: [`${left.length} left`, ...waiting].join("\n") });
  return undefined;
}

// Repeats a step, also after transient errors, until it has a result. Resolves to nothing if the user stops it.
async function repeat(step, report, signal) {
  while (!signal.aborted) {
    try {
      const result = await step();
      if (result) return result;
    } catch (error) {
      if (!isTransient(error)) throw error;
      report({ text: `retrying: ${error.message}` });
    }
    await pause(RETRY_MS);
  }
  return undefined;
}

export function drain(state, node) {
  const { name } = node.metadata;
  return runTask(state, `Drain ${name}`, async (report) => {
    const stopper = new AbortController();
    const { signal } = stopper;
    report({ stop: () => stopper.abort() });
    const pods = await repeat(() => evictablePods(name), report, signal);
    const agreed = !signal.aborted && await confirm(`Drain ${name}`,
      h("p", null, "This cordons the node and evicts its Pods, except those of DaemonSets. Keep the page open until it ends."),
      h("ul", null, pods.map((pod) => h("li", null, qualified(pod.metadata), " ", h("b", { class: "bad" }, loss(pod))))));
    if (!agreed) return { text: "cancelled", tone: "faint" };
    if (!await repeat(() => cordon(node, true), report, signal)) return { text: "stopped; the node may be cordoned", tone: "warn" };
    // A Pod that arrived while the dialog was open goes too, unless that loses something.
    const present = await repeat(() => evictablePods(name), report, signal) || [];
    const targets = uids([...pods, ...present.filter((pod) => !loss(pod))]);
    return await repeat(() => evictAll(state, name, targets, report, signal), report, signal) || { text: "stopped; the node stays cordoned", tone: "warn" };
  });
}
