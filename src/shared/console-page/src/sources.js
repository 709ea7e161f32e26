// Data that keeps itself current, by a watch or by polling. A source has `loaded`
// (there is data, perhaps old), `error` (why it is not current) and `refused`.

import { ApiError, json, pause, stream } from "./api.js";
import { qualified } from "./kinds.js";

const PAGE_SIZE = 500;
const RETRY_MS = 1_000;
const REFUSED_RETRY_MS = 30_000;

const isRefusal = (error) => [401, 403, 404].includes(error.status);

async function* lines(chunks) {
  let rest = "";
  for await (const chunk of chunks) {
    const parts = (rest + chunk).split("\n");
    rest = parts.pop();
    yield* parts.filter(Boolean);
  }
}

// All objects at a path.
export class Collection {
  loaded = false;
  refused = false;
  error = "";
  #items = new Map();
  #version = "";
  #closed = false;
  #attempt;

  constructor(path, changed) {
    this.#run(path, changed);
  }

  list() {
    return [...this.#items.values()];
  }

  get(metadata) {
    return this.#items.get(qualified(metadata));
  }

  // A watch on a connection that died in silence would wait forever.
  reconnect() {
    this.#attempt.abort(new Error("connection lost"));
  }

  close() {
    this.#closed = true;
    this.#attempt.abort();
  }

  async #run(path, changed) {
    while (!this.#closed) {
      this.#attempt = new AbortController();
      try {
        if (!this.#version) await this.#list(path);
        changed();
        await this.#watch(path, changed);
      } catch (error) {
        this.error = error.message;
        this.refused = isRefusal(error);
        if (this.refused) {
          this.loaded = false;
          this.#items.clear();
        }
        // The history is gone, or this master has not reached the version.
        if (this.refused || error.status === 410 || error.status === 504) this.#version = "";
        changed();
      }
      this.#attempt.abort();
      await pause(this.refused ? REFUSED_RETRY_MS : RETRY_MS);
    }
  }

  async #list(path) {
    const items = new Map();
    let page;
    do {
      // Version 0 is served without a quorum; the watch catches up from there.
      const position = page ? { continue: page.metadata.continue } : { resourceVersion: 0 };
      page = await json(`${path}?${new URLSearchParams({ limit: PAGE_SIZE, ...position })}`, { signal: this.#attempt.signal });
      for (const item of page.items) items.set(qualified(item.metadata), item);
    } while (page.metadata.continue);
    this.#items = items;
    this.#version = page.metadata.resourceVersion;
    this.loaded = true;
  }

  async #watch(path, changed) {
    const query = new URLSearchParams({ watch: 1, allowWatchBookmarks: true, resourceVersion: this.#version });
    const chunks = await stream(`${path}?${query}`, this.#attempt.signal);
    this.error = "";
    this.refused = false;
    for await (const line of lines(chunks)) {
      const { type, object } = JSON.parse(line);
      if (type === "ERROR") throw new ApiError(object.code, object.message);
      this.#version = object.metadata.resourceVersion;
      if (type === "BOOKMARK") continue;
      if (type === "DELETED") this.#items.delete(qualified(object.metadata));
      else this.#items.set(qualified(object.metadata), object);
      changed();
    }
  }
}

// The latest result of `load`.
export class Poll {
  loaded = false;
  refused = false;
  error = "";
  value;
  #closed = false;
  #cause = "";
  #wake;

  constructor(load, periodMs, changed, retryMs = RETRY_MS) {
    this.#run(load, periodMs, changed, retryMs);
  }

  close() {
    this.#closed = true;
  }

  // Loads ahead of time whenever `cause` differs from the last call's.
  reloadOn(cause) {
    if (cause === this.#cause) return;
    this.#cause = cause;
    this.#wake();
  }

  async #run(load, periodMs, changed, retryMs) {
    while (!this.#closed) {
      const woken = new Promise((wake) => { this.#wake = wake; });
      try {
        Object.assign(this, { value: await load(), loaded: true, refused: false, error: "" });
      } catch (error) {
        Object.assign(this, { refused: isRefusal(error), error: error.message });
        if (this.refused) Object.assign(this, { value: undefined, loaded: false });
      }
      changed();
      await Promise.race([pause(this.refused ? REFUSED_RETRY_MS : this.error ? retryMs : periodMs), woken.then(() => pause(RETRY_MS))]);
    }
  }
}
