// The merged log of a changing set of Pods, for one choice of containers and history.

import { LineBuffer } from "./log-lines.js";
import { LogSource } from "./log-source.js";
import { plainText } from "./log-text.js";
import { containersOf } from "./terminations.js";

export const MAX_STREAMS = 20;
// Containers that have ended hold no stream, but each costs requests.
const MAX_CONTAINERS = 100;

// The workload that a Pod belongs to, which is its service in a Compose project.
export function serviceOf({ metadata }) {
  const owner = metadata.ownerReferences?.find((reference) => reference.controller);
  if (owner?.kind === "ReplicaSet") return owner.name.replace(`-${metadata.labels?.["pod-template-hash"]}`, "");
  // A CronJob appends the scheduled minute.
  if (owner?.kind === "Job") return owner.name.replace(/-\d{8,}$/, "");
  return owner?.name ?? metadata.name;
}

const runningThenNewest = (a, b) =>
  Boolean(b.status?.state?.running) - Boolean(a.status?.state?.running)
  || b.pod.metadata.creationTimestamp.localeCompare(a.pod.metadata.creationTimestamp);

export class LogSession {
  buffer = new LineBuffer();
  // By Pod uid and container name.
  sources = new Map();
  leftOut = 0;
  hasSeveralPods = false;
  #firstPod;
  #choice;
  #options;

  // In `choice`, an empty `service`, `pod` or `container` stands for all.
  constructor(choice, changed) {
    const add = (line) => {
      line.text = plainText(line.raw);
      this.buffer.add(line);
      changed();
    };
    this.#choice = choice;
    this.#options = { previous: choice.previous, tailLines: choice.tailLines, add, changed };
  }

  update(pods) {
    const { service, pod: podName, container } = this.#choice;
    const wanted = new Map(pods
      .filter((pod) => (!service || serviceOf(pod) === service) && (!podName || pod.metadata.name === podName))
      .flatMap((pod) => containersOf(pod).map(({ name, status }) => ({ pod, name, status })))
      .filter(({ name }) => !container || name === container)
      .sort(runningThenNewest)
      .map((entry) => [`${entry.pod.metadata.uid}/${entry.name}`, entry]));
    for (const [key, source] of this.sources) {
      if (source.isClosed) this.sources.delete(key);
      else source.update(wanted.get(key)?.pod);
    }
    let streams = [...this.sources.values()].filter((source) => !source.isDone).length;
    this.leftOut = 0;
    for (const [rank, [key, { pod, name }]] of [...wanted].entries()) {
      if (this.sources.has(key)) continue;
      if (streams >= MAX_STREAMS || rank >= MAX_CONTAINERS) {
        this.leftOut++;
        continue;
      }
      streams++;
      this.#firstPod ??= pod.metadata.name;
      this.hasSeveralPods ||= pod.metadata.name !== this.#firstPod;
      this.sources.set(key, new LogSource(pod, name, this.#options));
    }
  }

  reconnect() {
    for (const source of this.sources.values()) source.reconnect();
  }

  close() {
    for (const source of this.sources.values()) source.close();
  }
}
