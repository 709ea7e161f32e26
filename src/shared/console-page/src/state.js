// A logged-in page's data and choices. Views ask it for sources while they are drawn.

import { h } from "./dom.js";
import { Health } from "./health.js";
import { apiPath } from "./kinds.js";
import { Collection, Poll } from "./sources.js";

export class State {
  filter = "";
  revealed = false;
  minutes = 15;
  hours = 24;
  until = "";
  entryKind = "";
  tasks = [];
  isStale = false;
  // Polls and panels, which live for as long as the view asks for them.
  kept = new Map();
  #used = new Set();
  // Watches stay open, so that an outage leaves something to look at.
  #watches = new Map();
  #changed;

  constructor(namespace, changed) {
    this.namespace = namespace;
    this.#changed = changed;
    this.health = new Health(changed, () => this.#watches.forEach((watch) => watch.reconnect()));
  }

  set(changes) {
    Object.assign(this, changes);
    this.#changed();
  }

  selectNamespace(namespace) {
    for (const [kind, watch] of this.#watches) {
      if (!kind.namespaced) continue;
      watch.close();
      this.#watches.delete(kind);
    }
    this.set({ namespace });
  }

  watch(kind) {
    if (!this.#watches.has(kind)) this.#watches.set(kind, new Collection(apiPath(kind, { namespace: this.namespace }), this.#changed));
    return this.#watches.get(kind);
  }

  #keep(key, make) {
    this.#used.add(key);
    if (!this.kept.has(key)) this.kept.set(key, make());
    return this.kept.get(key);
  }

  poll(key, load, periodMs, retryMs) {
    return this.#keep(key, () => new Poll(load, periodMs, this.#changed, retryMs));
  }

  // A placeholder for an element that updates itself; see `sync`.
  panel(key, make) {
    this.#keep(key, make).dataset.keep = key;
    return h("div", { "data-keep": key });
  }

  // Closes what no view has asked for since the last call.
  sweep() {
    for (const [key, kept] of this.kept) {
      if (this.#used.has(key)) continue;
      kept.close();
      this.kept.delete(key);
    }
    this.#used.clear();
  }

  // Why the data is stale, as a title and an explanation; nothing if it is current.
  problem() {
    const broken = [...this.#watches.values()].find((watch) => watch.error && !watch.refused);
    return this.health.problem() || (broken && ["Reconnecting", `Showing stale data: ${broken.error}.`]);
  }

  close() {
    for (const source of [this.health, ...this.#watches.values(), ...this.kept.values()]) source.close();
    for (const task of this.tasks) task.stop?.();
  }
}
