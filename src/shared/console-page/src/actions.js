// Confirming, running and reporting changes to the cluster.

import { json } from "./api.js";
import { h } from "./dom.js";
import { apiPath } from "./kinds.js";

const confirmButton = (disabled) => h("button", { type: "button", id: "confirm", class: "danger", disabled }, "Confirm");

function ask(title, details, agree) {
  return new Promise((resolve) => {
    const closed = () => {
      dialog.remove();
      resolve(dialog.returnValue === "yes");
    };
    const dialog = h("dialog", { onclose: closed, "aria-label": title }, h("h2", null, `${title}?`), details,
      h("div", { class: "actions" }, h("button", { type: "button", id: "cancel", onclick: () => dialog.close() }, "Cancel"), agree));
    agree.onclick = () => dialog.close("yes");
    document.body.append(dialog);
    dialog.showModal();
  });
}

// Resolves to whether the user agrees.
export const confirm = (title, ...details) => ask(title, details, confirmButton(false));

// For what destroys data: resolves to true only if the user types `name` and confirms.
export function confirmByName(title, name, ...details) {
  const agree = confirmButton(true);
  const oninput = () => { agree.disabled = input.value.trim() !== name; };
  const input = h("input", { type: "text", id: "confirm-name", autocomplete: "off", autocapitalize: "off", spellcheck: "false", oninput });
  // A disabled button ignores the click.
  input.addEventListener("keyup", ({ key }) => key === "Enter" && agree.click());
  return ask(title, [details, h("p", null, h("label", null, "Type ", h("b", null, name), " to confirm: ", input))], agree);
}

// What to say about a write that was not confirmed.
export function failure(error) {
  const isUnknown = !error.status || error.status === 502 || error.status === 504;
  return `${isUnknown ? "outcome unknown" : "failed"}: ${error.message}`;
}

// Runs `work` as a task that stays on the page until it is dismissed.
export async function runTask(state, title, work) {
  const task = { title, text: "in progress", tone: "warn", running: true };
  const report = (changes) => {
    Object.assign(task, changes);
    state.set({});
  };
  state.set({ tasks: [...state.tasks.filter((other) => other.running), task] });
  try {
    report({ text: "accepted", tone: "good", ...await work(report), running: false });
  } catch (error) {
    report({ text: failure(error), tone: "bad", running: false });
  }
}

export function taskList(state) {
  return state.tasks.map((task) => h("div", { class: "notice task" },
    h("span", null, h("b", null, `${task.title}: `), h("span", { class: task.tone }, task.text)),
    task.running
      ? task.stop && h("button", { type: "button", onclick: task.stop }, "Stop")
      : h("button", { type: "button", onclick: () => state.set({ tasks: state.tasks.filter((other) => other !== task) }) }, "Dismiss")));
}

// Sends one request after confirmation.
export async function act(state, title, send) {
  if (await confirm(title)) await runTask(state, title, async () => { await send(); });
}

// Disabled while the page is stale: the user would act on a state that may be gone.
export const button = (state, label, onclick) => h("button", { type: "button", "data-action": label, disabled: state.isStale, onclick }, label);

export const patch = (kind, object, type, body) =>
  json(`${apiPath(kind, object.metadata)}?fieldManager=barque-console`, { method: "PATCH", type: `application/${type}-patch+json`, body });
