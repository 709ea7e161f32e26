// The Apply page: manifests are pasted, previewed and applied in one transaction. There is one
// form for as long as the page is loaded, so its text outlasts other views and a new login.

import { confirm, confirmByName } from "./actions.js";
import { h } from "./dom.js";
import { loadCodeMirror } from "./libraries.js";
import { commit, isCurrent, preview } from "./manifest-route.js";
import { problemsOf } from "./manifest-text.js";
import { hasEffect, lossList, paragraph, planView, problemView, resultView } from "./manifest-view.js";
import { yamlEditor } from "./yaml-editor.js";

// What the route takes.
const MAX_BYTES = 6 << 20;
const INTRODUCTION = "Paste YAML or JSON, with --- between documents, or open a file. Preview shows what would change. Escape leaves the text.";

const isSame = (one, other) => Object.keys(one).every((key) => one[key] === other[key]);
// After any other response to a write, it may have been stored.
const isRefusal = (error) => error.status >= 400 && error.status < 500;

function confirmDestruction({ losses, result: { pruned } }) {
  const prunes = pruned.length > 0 && [h("p", null, "These objects are deleted:"), h("ul", null, pruned.map((name) => h("li", null, name)))];
  if (losses.length > 0) return confirmByName("Apply, and destroy data", losses.map((loss) => loss.name).join(" "), lossList(losses), prunes);
  return !prunes || confirm("Apply and prune", prunes);
}

class Form {
  element;
  #codeMirror;
  // The last preview.
  #plan;
  // The plan was sent, and its outcome is unknown.
  #isPending = false;
  // The text that the cluster is known to have.
  #applied = "";
  // The header's choice, as the field last followed it.
  #selectedNamespace = "";
  #isBusy = false;
  #isStale = false;
  #source = h("div", { class: "source" });
  #result = h("div", { id: "apply-result", role: "status" });
  #outdated = h("p", { id: "apply-outdated", class: "notice", hidden: true }, "The text or the options have changed since this preview. Preview again.");
  #file = h("input", { type: "file", id: "apply-file", accept: ".yaml,.yml,.json", hidden: true, onchange: () => this.#run(() => this.#readFile()) });
  #fields;
  #buttons;

  constructor() {
    const field = (name, type, more) => h("input", { type, id: `apply-${name}`, autocapitalize: "off", spellcheck: "false", oninput: () => this.#update(), ...more });
    const button = (name, label, onclick) => h("button", { type: "button", id: `apply-${name}`, onclick }, label);
    const { namespace, release, prune, force } = this.#fields = {
      namespace: field("namespace", "text", { placeholder: "default" }),
      release: field("release", "text", { placeholder: "the objects decide" }),
      prune: field("prune", "checkbox"),
      force: field("force", "checkbox"),
    };
    this.#buttons = {
      retry: button("retry", "Retry", () => this.#run(() => this.#load())),
      open: button("open", "Open a file", () => this.#file.click()),
      preview: button("preview", "Preview", () => this.#run(() => this.#preview())),
      apply: button("apply", "Apply", () => this.#run(() => this.#apply())),
    };
    this.element = h("div", { id: "apply", class: "editor" },
      h("div", { class: "actions" },
        h("label", null, "Default namespace ", namespace), h("label", null, "Release ", release),
        h("label", null, prune, " Prune what the release has and the text lacks"), h("label", null, force, " Force conflicts")),
      h("div", null, this.#source, h("div", { class: "actions" }, Object.values(this.#buttons), this.#file)),
      h("div", { class: "outcome" }, this.#outdated, this.#result));
    this.element.close = () => this.#leave();
    // CodeMirror cannot measure its lines while another view is shown.
    new ResizeObserver(() => this.#codeMirror?.refresh()).observe(this.#source);
    window.addEventListener("beforeunload", (event) => {
      if (this.#isUnsaved || this.#isPending) event.preventDefault();
    });
    this.#run(() => this.#load());
  }

  follow({ namespace, isStale }) {
    const field = this.#fields.namespace;
    // A namespace that the user has typed stays.
    if (!this.#isPending && namespace !== this.#selectedNamespace) {
      if (field.value === this.#selectedNamespace) field.value = namespace;
      this.#selectedNamespace = namespace;
    }
    this.#isStale = isStale;
    this.#update();
  }

  get #input() {
    const { namespace, release, prune, force } = this.#fields;
    const text = this.#codeMirror?.getValue() ?? "";
    return { text, namespace: namespace.value.trim() || "default", release: release.value.trim(), prune: prune.checked, force: force.checked };
  }

  get #isUnsaved() {
    const { text } = this.#input;
    return text.trim() !== "" && text !== this.#applied;
  }

  // The next user may not be allowed to see a preview. A pending apply keeps its key, for the repeat.
  #leave() {
    if (this.#isPending || this.#isBusy || !this.#codeMirror) return;
    this.#plan = undefined;
    this.#show(paragraph("faint", INTRODUCTION));
  }

  #show(...content) {
    this.#result.replaceChildren(h("div", null, content));
  }

  #update() {
    const { retry, open, preview: previewButton, apply } = this.#buttons;
    const [input, plan] = [this.#input, this.#plan];
    const isPreviewed = plan !== undefined && isSame(plan.input, input);
    retry.hidden = this.#isBusy || this.#codeMirror !== undefined;
    open.disabled = this.#isBusy || !this.#codeMirror;
    previewButton.disabled = open.disabled || input.text.trim() === "";
    apply.disabled = this.#isBusy || this.#isStale || !isPreviewed || plan.refusals.length > 0 || !hasEffect(plan.result);
    this.#outdated.hidden = plan === undefined || isPreviewed;
    for (const field of Object.values(this.#fields)) field.disabled = this.#isBusy;
    this.#codeMirror?.setOption("readOnly", this.#isBusy);
    this.element.setAttribute("aria-busy", this.#isBusy);
  }

  async #run(work) {
    const focused = document.activeElement;
    this.#isBusy = true;
    this.#update();
    await work().catch((error) => this.#refuse(error));
    this.#isBusy = false;
    this.#update();
    // A button loses the focus when it is disabled.
    if (this.element.contains(focused) && [focused, document.body].includes(document.activeElement)) (focused.disabled ? this.#buttons.preview : focused).focus();
  }

  #refuse(error) {
    const goTo = (line) => {
      this.#codeMirror.setCursor(line - 1, 0);
      this.#codeMirror.focus();
    };
    if (!this.#isPending) this.#plan = undefined;
    this.#show(paragraph("bad", this.#isPending ? "The outcome of the last apply is still unknown." : "Nothing was changed."), problemView(problemsOf(error, this.#input.text), goTo));
  }

  async #load() {
    const { open } = this.#buttons;
    this.#codeMirror = yamlEditor(await loadCodeMirror(), this.#source, "", () => open.focus());
    this.#codeMirror.on("changes", () => this.#update());
    this.#show(paragraph("faint", INTRODUCTION));
  }

  async #readFile() {
    const [file] = this.#file.files;
    // Otherwise choosing the same file again would be no change.
    this.#file.value = "";
    if (!file) return;
    if (file.size > MAX_BYTES) throw new Error(`${file.name} is larger than the 6 MiB that one apply may have.`);
    const text = await file.arrayBuffer().then((bytes) => new TextDecoder("utf-8", { fatal: true }).decode(bytes))
      .catch((error) => { throw new Error(`${file.name} cannot be read as UTF-8: ${error.message}`); });
    if (!this.#isUnsaved || await confirm(`Replace your text with ${file.name}`)) this.#codeMirror.setValue(text);
  }

  async #preview(remark) {
    this.#show(paragraph("faint", "Waiting for the master…"));
    const plan = await preview(this.#input);
    [this.#plan, this.#isPending] = [plan, false];
    if (!hasEffect(plan.result)) this.#applied = plan.input.text;
    this.#show(remark && paragraph("warn", remark), planView(plan));
  }

  async #apply() {
    const [plan, isRepeat] = [this.#plan, this.#isPending];
    // A repeat is not checked: the first attempt may be what has changed the cluster.
    if (!isRepeat) {
      if (!await confirmDestruction(plan)) return;
      if (!await isCurrent(plan)) {
        await this.#preview("Nothing was applied, because the cluster has changed since the preview. This is the new preview.");
        return;
      }
    }
    this.#isPending = true;
    this.#show(paragraph("faint", "Waiting for the master…"));
    let result;
    try {
      result = await commit(plan);
    } catch (error) {
      // The refusal of a repeat, as for an expired token, says nothing about the first attempt.
      this.#isPending = isRepeat || !isRefusal(error);
      if (!this.#isPending) throw error;
      this.#show(paragraph("bad", `Outcome unknown: ${error.message}`),
        paragraph(null, "All of the text was applied, or none. Apply repeats the request, which takes effect only once. Preview shows what is left to do."));
      return;
    }
    [this.#plan, this.#isPending, this.#applied] = [undefined, false, plan.input.text];
    // Each is a choice for one apply.
    this.#fields.prune.checked = this.#fields.force.checked = false;
    this.#show(resultView(result));
  }
}

let form;

export function applyPage(state) {
  form ??= new Form();
  form.follow(state);
  return [h("h2", null, "Apply manifests"), state.panel("apply", () => form.element)];
}
