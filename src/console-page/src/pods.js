// Pods, and one Pod with its log.

import { act, button } from "./actions.js";
import { json, may, stream } from "./api.js";
import { card, h } from "./dom.js";
import { NODES, PODS, apiPath, qualified } from "./kinds.js";
import { byName, created, filtered, link, objectPage, podTable, statusBadge } from "./parts.js";
import { shellPanel } from "./shell.js";
import { condition, podStatus } from "./status.js";

const LOG_CHARACTERS = 400_000;
const LOG_RETRY_MS = 1_000;

const containers = (pod) => [...pod.spec.containers, ...pod.spec.initContainers || []];
const containerStatus = (pod, name) => [...pod?.status?.containerStatuses || [], ...pod?.status?.initContainerStatuses || []].find((c) => c.name === name);

export function podList(state) {
  const nodes = state.watch(NODES);
  const words = (pod) => {
    const { category, text } = podStatus(pod, nodes);
    return `${qualified(pod.metadata)} ${category} ${text} ${pod.spec.nodeName || ""}`;
  };
  return filtered(state, state.watch(PODS).list().sort(byName), words, (shown) => podTable(state, shown));
}

function containerCard(pod, { name, image }, isOutdated) {
  const status = containerStatus(pod, name);
  const [phase, detail] = Object.entries(status?.state || {})[0] || [];
  return card(name, [["Image", image], [isOutdated ? "Last reported" : "State", detail?.reason || phase],
    ["Ready", isOutdated ? "unknown" : status?.ready ? "yes" : "no"], ["Restarts", status?.restartCount ?? 0]]);
}

export const podPage = (state, namespace, name) => objectPage(state, PODS, { namespace, name }, (pod) => {
  const status = podStatus(pod, state.watch(NODES));
  const { uid } = pod.metadata;
  const remove = () => json(apiPath(PODS, pod.metadata), { method: "DELETE", body: { preconditions: { uid } } });
  return [
    statusBadge(status),
    h("div", { class: "actions" },
      may("delete", PODS, pod.metadata) && button(state, "Delete", () => act(state, `Delete Pod ${qualified(pod.metadata)}`, remove)),
      pod.status?.message || condition(pod, "PodScheduled")?.message),
    h("div", { class: "cards" },
      card("Placement", [["Node", link(NODES, { name: pod.spec.nodeName })], ["Address", pod.status?.podIP], ["Service account", pod.spec.serviceAccountName], ["Age", created(pod)]]),
      containers(pod).map((container) => containerCard(pod, container, status.isOutdated))),
    // Always there, so that the log's panel keeps its place.
    h("div", null, may("create", PODS, pod.metadata, "exec") && [h("h2", null, "Shell"), state.panel(`shell/${uid}`, () => shellPanel(pod, containers(pod)))]),
    h("h2", null, "Logs"),
    state.panel(`log/${uid}`, () => logPanel(state, pod)),
  ];
});

// The end of a container's log, followed as it grows.
function logPanel(state, pod) {
  const text = h("pre", { class: "log", id: "log", tabindex: 0 });
  const problem = h("span", { class: "bad" });
  const choice = h("select", { "aria-label": "Container", onchange: reload }, containers(pod).map(({ name }) => h("option", { value: name }, name)));
  const previous = h("input", { type: "checkbox", id: "previous", onchange: reload });
  const hasEnded = () => previous.checked || !containerStatus(state.watch(PODS).get(pod.metadata), choice.value)?.state?.running;
  let current = new AbortController();
  let retry = 0;
  function close() {
    clearTimeout(retry);
    current.abort();
  }
  function reload() {
    text.textContent = "";
    follow();
  }
  async function follow() {
    close();
    current = new AbortController();
    const { signal } = current;
    try {
      const query = new URLSearchParams({ container: choice.value, follow: !previous.checked, previous: previous.checked, tailLines: 500 });
      const chunks = await stream(`${apiPath(PODS, pod.metadata)}/log?${query}`, signal);
      text.textContent = problem.textContent = "";
      for await (const chunk of chunks) {
        if (signal.aborted) return;
        const atEnd = text.scrollTop + text.clientHeight >= text.scrollHeight - 20;
        text.append(chunk);
        if (text.textContent.length > LOG_CHARACTERS) text.textContent = text.textContent.slice(-LOG_CHARACTERS / 2);
        if (atEnd) text.scrollTop = text.scrollHeight;
      }
      // A master that shuts down ends the stream as if the log were complete.
      if (signal.aborted || hasEnded()) return;
    } catch (error) {
      if (signal.aborted) return;
      problem.textContent = error.message;
      if (error.status === 403) return;
    }
    retry = setTimeout(follow, LOG_RETRY_MS);
  }
  follow();
  const controls = h("div", { class: "filter" }, h("label", null, "Container ", choice), h("label", null, previous, " Before its last restart"),
    h("button", { type: "button", onclick: reload }, "Reload"), problem);
  return Object.assign(h("div", null, controls, text), { close });
}
