// Why containers and Pods ended, in words.

import { condition } from "./status.js";
import { age } from "./units.js";

const SIGNALS = { 1: "SIGHUP", 2: "SIGINT", 3: "SIGQUIT", 4: "SIGILL", 6: "SIGABRT", 7: "SIGBUS", 8: "SIGFPE", 9: "SIGKILL", 11: "SIGSEGV", 13: "SIGPIPE", 15: "SIGTERM" };

// The spec of each of a Pod's containers, with its `role` and `status`.
export function containersOf({ spec, status = {} }) {
  return [
    ["", spec.containers, status.containerStatuses],
    ["init", spec.initContainers, status.initContainerStatuses],
    ["ephemeral", spec.ephemeralContainers, status.ephemeralContainerStatuses],
  ].flatMap(([role, specs = [], statuses = []]) => specs.map((c) => ({ ...c, role, status: statuses.find(({ name }) => name === c.name) })));
}

function memoryLimit(pod, { resources, status }) {
  // During a resize, the status has the limit that is in force.
  const [own, shared] = [status.resources?.limits?.memory ?? resources?.limits?.memory, pod.spec.resources?.limits?.memory];
  return own ? `limit ${own}` : shared ? `Pod limit ${shared}` : "no limit set";
}

// A `terminated` state in a line.
export function terminationText(pod, container, { reason, exitCode, signal }) {
  // Its exit code is a placeholder.
  if (reason === "ContainerStatusUnknown") return `Lost by its node (${reason}), exit code unknown`;
  const why = reason === "OOMKilled" ? `Out of memory (OOMKilled, ${memoryLimit(pod, container)})` : reason || "Ended";
  // Docker reports a signal only as 128 plus its number.
  const name = signal ? SIGNALS[signal] || `signal ${signal}` : SIGNALS[exitCode - 128];
  return `${why}, exit code ${exitCode}${name ? ` (${name})` : ""}`;
}

// Why the Pod was evicted, preempted or rejected; empty if it was not.
export function disruptionText(pod) {
  const target = condition(pod, "DisruptionTarget");
  const { reason, message } = (!pod.status?.message && target?.status === "True" ? target : pod.status) || {};
  return [reason, message].filter(Boolean).join(": ");
}

// For lists: the disruption, and each container's current and previous end.
export function terminationLines(pod) {
  const lines = containersOf(pod).flatMap((container) => {
    const { name, role, status } = container;
    const line = (end, prefix) => end && [
      `${name}${role && ` (${role})`}: ${prefix}${terminationText(pod, container, end)}`,
      end.finishedAt && `, ${age(end.finishedAt)} ago`, end.message && `: ${end.message}`,
    ].filter(Boolean).join("");
    const current = status?.state?.terminated;
    // An init or ephemeral container that has done its job is no news.
    return role && current?.exitCode === 0 ? [] : [line(current, ""), line(status?.lastState?.terminated, "last time ")];
  });
  return [disruptionText(pod), ...lines].filter(Boolean);
}
