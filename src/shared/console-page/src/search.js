// The search box in the header: an ARIA combobox over the names of all objects.

import { h, sync } from "./dom.js";
import { pagePath, qualified } from "./kinds.js";
import { SearchIndex } from "./search-index.js";
import { matches } from "./search-match.js";

const MAX_HITS = 50;
const MAX_AGE_MS = 15_000;
const DRAW_PAUSE_MS = 100;

const address = (hit) => pagePath(hit.kind, hit);

function summary({ isLoading, gaps, startedAt }, count) {
  if (isLoading) return "Searching…";
  const found = count === 0 ? "Nothing found" : count > MAX_HITS ? `First ${MAX_HITS} of ${count}` : `${count} found`;
  return `${found}${gaps.size > 0 ? " in what could be searched," : ""} as of ${new Date(startedAt).toLocaleTimeString()}.`;
}

export class Search {
  #input = document.getElementById("search");
  #popup = document.getElementById("search-popup");
  #state = null;
  #index;
  #hits = [];
  // The address of the hit that the arrows chose. A position would change its meaning as hits arrive.
  #chosen;
  #isDrawPending = false;
  #navigate;

  // `navigate` takes a hit's address and namespace.
  constructor(navigate) {
    this.#navigate = navigate;
    this.#input.addEventListener("input", () => this.#open());
    this.#input.addEventListener("focus", () => this.#open());
    this.#input.addEventListener("blur", () => this.#show(false));
    this.#input.addEventListener("keydown", (event) => this.#onKey(event));
    // A click on a hit must not close the list before it lands.
    this.#popup.addEventListener("mousedown", (event) => event.preventDefault());
    document.addEventListener("keydown", (event) => this.#onShortcut(event));
  }

  // Forgets the names, which were listed with another user's rights or for another namespace.
  reset(state) {
    this.#index?.close();
    this.#index = undefined;
    this.#state = state;
    this.#input.value = "";
    this.#input.parentNode.hidden = !state;
    this.#show(false);
  }

  #onShortcut(event) {
    const isTyping = event.target.closest?.("input:not([type=checkbox]), textarea, [contenteditable]") || document.querySelector("dialog[open]");
    if (event.key !== "/" || event.metaKey || (event.ctrlKey && !event.altKey) || isTyping || !this.#state) return;
    event.preventDefault();
    this.#input.focus();
    this.#input.select();
  }

  #onKey(event) {
    if (event.isComposing) return;
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (this.#popup.hidden && (step || event.key === "Enter")) this.#open();
    else if (step) this.#move(step);
    else if (event.key === "Enter") this.#choose(this.#hits[this.#position()]);
    else if (event.key !== "Escape") return;
    else if (this.#popup.hidden) this.#leave();
    else this.#show(false);
    event.preventDefault();
  }

  #position() {
    return Math.max(0, this.#hits.findIndex((hit) => address(hit) === this.#chosen));
  }

  #move(step) {
    if (this.#hits.length === 0) return;
    this.#chosen = address(this.#hits.at((this.#position() + step) % this.#hits.length));
    this.#draw();
    this.#popup.querySelector("[aria-selected=true]")?.scrollIntoView({ block: "nearest" });
  }

  #choose(hit) {
    if (!hit) return;
    this.#leave();
    this.#navigate(address(hit), hit.namespace);
  }

  #leave() {
    this.#input.value = "";
    this.#show(false);
    document.getElementById("main").focus({ preventScroll: true });
  }

  #open() {
    const hasQuery = this.#input.value.trim() !== "";
    // Names are not replaced under an open list.
    const isOld = this.#index && !this.#index.isLoading && this.#popup.hidden && Date.now() - this.#index.startedAt > MAX_AGE_MS;
    if (hasQuery && (!this.#index || isOld)) this.#index = new SearchIndex(this.#state, () => this.#drawSoon());
    this.#chosen = undefined;
    this.#show(hasQuery);
    this.#draw();
  }

  #show(isOpen) {
    this.#popup.hidden = !isOpen;
    this.#input.setAttribute("aria-expanded", isOpen);
    this.#input.removeAttribute("aria-activedescendant");
  }

  #drawSoon() {
    if (this.#isDrawPending) return;
    this.#isDrawPending = true;
    setTimeout(() => {
      this.#isDrawPending = false;
      this.#draw();
    }, DRAW_PAUSE_MS);
  }

  #draw() {
    if (this.#popup.hidden) return;
    const found = matches(this.#index.entries, this.#input.value);
    this.#hits = found.slice(0, MAX_HITS);
    const position = this.#position();
    const option = (hit, index) => h("li", { id: `search-hit-${index}`, role: "option", "aria-selected": String(index === position), onclick: () => this.#choose(hit) },
      h("span", { class: "faint" }, hit.kind.kind), " ", qualified(hit), " ", h("span", { class: "faint" }, hit.hosts.join(", ")));
    sync(this.#popup, [
      h("ul", { id: "search-hits", role: "listbox", "aria-label": "Objects", tabindex: -1 }, this.#hits.map(option)),
      h("div", { id: "search-status", role: "status", tabindex: -1 },
        h("p", null, summary(this.#index, found.length)),
        !this.#index.isLoading && [...this.#index.gaps].map(([reason, resources]) => h("p", null, h("span", { class: "warn" }, `${reason}: `), [...resources].sort().join(", ")))),
    ]);
    if (this.#hits.length > 0) this.#input.setAttribute("aria-activedescendant", `search-hit-${position}`);
    else this.#input.removeAttribute("aria-activedescendant");
  }
}
