// Editing an object as YAML. The page never parses it: the master writes and reads the
// text, so no value passes through JavaScript's numbers or another YAML dialect.

import { confirm, confirmByName, failure, runTask } from "./actions.js";
import { json, request, warningsOf, yamlOf } from "./api.js";
import { describeLosses } from "./deletion-data.js";
import { diffView, merge } from "./diff.js";
import { h } from "./dom.js";
import { apiPath, qualified } from "./kinds.js";
import { loadCodeMirror } from "./libraries.js";
import { lossList } from "./manifest-view.js";
import { yamlEditor } from "./yaml-editor.js";

const YAML = "application/yaml";

const versionLine = (text) => /^metadata: *\n(?:(?:[ #].*)?\n)*? {2}(resourceVersion: *\S+)/m.exec(text)?.[1];

// Without the line, the write would silently replace whatever others changed meanwhile.
function requireVersion(text, base) {
  if (versionLine(text) !== versionLine(base)) throw new Error(`Keep the line "${versionLine(base)}" in metadata: it detects conflicting changes.`);
}

class Editor {
  #path;
  #saved;
  // The stored object that the user's text derives from.
  #base;
  // The stored object, if a conflict showed that it is newer.
  #latest;
  // The text that last passed a dry run.
  #reviewed;
  // The data that the reviewed text destroys.
  #losses = [];
  #isBusy = false;
  #codeMirror;
  #dialog;
  #source = h("div", { class: "source" });
  #result = h("div", { id: "review", role: "status" });
  #buttons;

  constructor(title, path, saved) {
    this.#path = path;
    this.#saved = saved;
    const button = (id, label, work) => h("button", { type: "button", id, onclick: () => this.#run(work) }, label);
    this.#buttons = {
      retry: button("editor-retry", "Retry", () => this.#load()),
      review: button("editor-review", "Review changes", () => this.#review()),
      merge: button("editor-merge", "Merge and review", () => this.#merge()),
      apply: h("button", { type: "button", id: "editor-apply", onclick: () => this.#confirmAndApply() }, "Apply"),
    };
    // Escape must not discard the text.
    this.#dialog = h("dialog", { class: "editor", closedby: "none", "aria-label": title, onclose: () => this.#dialog.remove() },
      h("h2", null, title), this.#source, this.#result,
      h("div", { class: "actions" }, h("button", { type: "button", id: "editor-close", onclick: () => this.#close() }, "Close"), Object.values(this.#buttons)));
    this.#dialog.addEventListener("cancel", (event) => event.preventDefault());
  }

  open() {
    document.body.append(this.#dialog);
    this.#dialog.showModal();
    this.#run(() => this.#load());
  }

  get #text() {
    return this.#codeMirror?.getValue();
  }

  async #close() {
    if (this.#text === this.#base || await confirm("Discard your changes")) this.#dialog.close();
  }

  #show(tone, message, ...details) {
    this.#result.replaceChildren(h("div", null, h("p", { class: tone }, message), details));
  }

  #update() {
    const { retry, review, merge: mergeButton, apply } = this.#buttons;
    const text = this.#text;
    retry.hidden = this.#isBusy || text !== undefined;
    mergeButton.hidden = this.#latest === undefined;
    mergeButton.disabled = review.disabled = this.#isBusy || text === undefined;
    apply.disabled = review.disabled || text !== this.#reviewed;
    this.#codeMirror?.setOption("readOnly", this.#isBusy);
    this.#dialog.toggleAttribute("data-unsaved", text !== this.#base);
    this.#dialog.setAttribute("aria-busy", this.#isBusy);
  }

  async #run(work) {
    const focused = document.activeElement;
    this.#isBusy = true;
    this.#show("faint", "Waiting for the master…");
    this.#update();
    await work().catch((error) => this.#show("bad", error.message));
    this.#isBusy = false;
    this.#update();
    // A button loses the focus when it is disabled or hidden.
    if (document.activeElement === document.body) (focused.disabled || focused.hidden ? this.#buttons.review : focused).focus();
  }

  async #read() {
    return yamlOf(await request(this.#path, { accept: YAML }));
  }

  async #load() {
    const [CodeMirror, text] = await Promise.all([loadCodeMirror(), this.#read()]);
    this.#base = text;
    this.#codeMirror = yamlEditor(CodeMirror, this.#source, text, () => this.#buttons.review.focus());
    this.#codeMirror.on("changes", () => this.#update());
    this.#codeMirror.focus();
    this.#show("faint", "Review your changes to see what a dry run would store.");
  }

  // Resolves to the response, or to nothing after it has shown a conflict.
  async #put(text, options, accept) {
    const query = new URLSearchParams({ fieldManager: "barque-console", fieldValidation: "Strict", ...options });
    try {
      return await request(`${this.#path}?${query}`, { method: "PUT", type: YAML, accept, body: text });
    } catch (error) {
      if (error.status !== 409) throw error;
      this.#reviewed = undefined;
      const latest = await this.#read().catch(() => { throw error; });
      if (latest === this.#base) {
        requireVersion(text, this.#base);
        throw error;
      }
      this.#latest = latest;
      this.#show("bad", "Conflict: the object has changed since you loaded it. Your text is kept. Merge these changes into it:", diffView(this.#base, latest));
      return undefined;
    }
  }

  async #review(...warnings) {
    const text = this.#text;
    this.#reviewed = undefined;
    // Read first: if the dry run then meets no conflict, this is the version that the text replaces.
    const previous = await json(this.#path);
    // A refusal comes in the format that was asked for, and the page reads only JSON.
    const object = await (await this.#put(text, { dryRun: "All" }))?.json();
    const response = object && await this.#put(text, { dryRun: "All" }, YAML);
    if (!response) return;
    requireVersion(text, this.#base);
    const diff = diffView(this.#base, await yamlOf(response));
    this.#losses = await describeLosses([{ name: `${object.kind} ${qualified(object.metadata)}`, result: "configured", previous, object }]);
    if (diff) this.#reviewed = text;
    this.#show("good", `The dry run passed. ${diff ? "Apply makes these changes:" : "Nothing would change."}`,
      lossList(this.#losses), [...warnings, ...warningsOf(response)].map((warning) => h("p", { class: "warn" }, `Warning: ${warning}`)), diff);
  }

  async #merge() {
    const { text, overridden } = merge(this.#base, this.#text, this.#latest);
    [this.#base, this.#latest] = [this.#latest, undefined];
    const { left, top } = this.#codeMirror.getScrollInfo();
    this.#codeMirror.setValue(text);
    this.#codeMirror.scrollTo(left, top);
    await (overridden ? this.#review("your text overrides lines that were changed meanwhile.") : this.#review());
  }

  async #confirmAndApply() {
    const [loss] = this.#losses;
    if (!loss || await confirmByName("Apply, and destroy data", loss.name, lossList(this.#losses))) await this.#run(() => this.#apply());
  }

  async #apply() {
    try {
      if (!await this.#put(this.#reviewed)) return;
    } catch (error) {
      // A second Apply is safe: the resourceVersion lets only one succeed.
      this.#show("bad", `Apply: ${failure(error)}`);
      return;
    }
    this.#dialog.close();
    this.#saved();
  }
}

export function edit(state, kind, metadata) {
  const title = `Edit ${kind.kind} ${qualified(metadata)}`;
  new Editor(title, apiPath(kind, metadata), () => runTask(state, title, async () => {})).open();
}
