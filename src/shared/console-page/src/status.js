// The real state of Pods, workloads and endpoints. A Pod's status is written by its
// node, so on a dead node it says Running forever: the node's state comes first.

export const condition = (object, type) => object.status?.conditions?.find((c) => c.type === type);
export const isTrue = (object, type) => condition(object, type)?.status === "True";
export const isFinished = (pod) => ["Succeeded", "Failed"].includes(pod.status?.phase);

export function groupBy(items, keyOf) {
  const groups = new Map();
  for (const item of items) {
    const key = keyOf(item);
    if (!groups.has(key)) groups.set(key, []);
    groups.get(key).push(item);
  }
  return groups;
}

// Why a node's reports cannot be trusted; empty if they can, or if nodes are hidden from the user.
export function nodeFault(nodes, name) {
  if (!name || !nodes.loaded) return "";
  const node = nodes.get({ name });
  if (!node) return "Node missing";
  return { True: "", False: "Node not ready" }[condition(node, "Ready")?.status] ?? "Node unreachable";
}

const TONES = { running: "good", starting: "warn", stopping: "warn", done: "faint", trouble: "bad" };
const STARTING = ["ContainerCreating", "PodInitializing"];

function containerFault({ state }) {
  if (state?.terminated?.exitCode) return state.terminated.reason || "Error";
  return STARTING.includes(state?.waiting?.reason) ? undefined : state?.waiting?.reason;
}

function classify(pod, lost) {
  const { phase, reason, containerStatuses = [], initContainerStatuses = [] } = pod.status || {};
  const deadline = pod.metadata.deletionTimestamp;
  const initFault = initContainerStatuses.map(containerFault).find(Boolean);
  const fault = initFault ? `Init:${initFault}` : containerStatuses.map(containerFault).find(Boolean);
  if (lost) return ["trouble", deadline ? `${lost}, terminating` : lost];
  if (deadline) return Date.parse(deadline) < Date.now() && !isFinished(pod) ? ["trouble", "Stuck terminating"] : ["stopping", "Terminating"];
  if (phase === "Succeeded") return ["done", "Completed"];
  if (phase === "Failed" || phase === "Unknown" || fault) return ["trouble", reason || fault || phase];
  // The control plane clears Ready when a node fails, so this holds without a view of nodes too.
  if (phase === "Running") return isTrue(pod, "Ready") ? ["running", "Running"] : ["trouble", "Not ready"];
  if (condition(pod, "PodScheduled")?.reason === "Unschedulable") return ["trouble", "Unschedulable"];
  return ["starting", containerStatuses[0]?.state?.waiting?.reason || "Pending"];
}

export function podStatus(pod, nodes) {
  const lost = isFinished(pod) ? "" : nodeFault(nodes, pod.spec.nodeName);
  const [category, text] = classify(pod, lost);
  const containers = pod.status?.containerStatuses || [];
  const ready = containers.filter((c) => c.ready).length;
  const total = pod.spec.containers.length;
  const isOutdated = Boolean(lost) || (ready === total && !isTrue(pod, "Ready") && !pod.spec.readinessGates);
  const restarts = containers.reduce((sum, c) => sum + (c.restartCount || 0), 0);
  return { category, text, tone: TONES[category], isOutdated, ready: `${isOutdated ? "?" : ready}/${total}`, restarts };
}

export function selects({ matchLabels = {}, matchExpressions = [] }, labels = {}) {
  return Object.entries(matchLabels).every(([key, value]) => labels[key] === value)
    && matchExpressions.every(({ key, operator, values = [] }) => {
      const [exists, isIn] = [Object.hasOwn(labels, key), values.includes(labels[key])];
      return { In: isIn, NotIn: !isIn, Exists: exists, DoesNotExist: !exists }[operator];
    });
}

// Controllers count Pods by their Ready condition, which follows the node's.
export function workloadStatus({ kind }, object) {
  const { spec, status = {} } = object;
  if (kind === "CronJob") return { text: spec.suspend ? "suspended" : `${status.active?.length || 0} active`, tone: "faint" };
  if (kind === "Job") {
    if (isTrue(object, "Failed")) return { text: "failed", tone: "bad" };
    return { text: `${status.succeeded || 0}/${spec.completions ?? 1} succeeded`, tone: isTrue(object, "Complete") ? "good" : "warn" };
  }
  const [ready = 0, wanted = 0, updated = 0] = kind === "DaemonSet"
    ? [status.numberReady, status.desiredNumberScheduled, status.updatedNumberScheduled]
    : [status.readyReplicas, spec.replicas, status.updatedReplicas];
  const text = `${ready}/${wanted} ready`;
  if (condition(object, "Progressing")?.status === "False") return { text: `${text}, rollout stalled`, tone: "bad" };
  if (ready < wanted) return { text, tone: ready ? "warn" : "bad" };
  if (updated < wanted || status.replicas > updated) return { text: `${text}, updating`, tone: "warn" };
  return { text, tone: "good" };
}

export function endpointStatus({ nodeName, conditions = {} }, nodes) {
  const fault = nodeFault(nodes, nodeName);
  if (fault) return { text: fault, tone: "bad" };
  if (conditions.terminating) return { text: "Terminating", tone: "warn" };
  return conditions.ready === false ? { text: "Not ready", tone: "bad" } : { text: "Ready", tone: "good" };
}
