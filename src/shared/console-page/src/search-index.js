// The names of everything that the user may list, for the search, and what is missing from them.

import { json } from "./api.js";
import { discover } from "./discovery.js";
import { INGRESSES, NAMESPACES, apiPath, knownKind, resourceName } from "./kinds.js";
import { searchEntry } from "./search-match.js";

// An extension API server may offer whole objects only.
const METADATA = "application/json;g=meta.k8s.io;v=v1;as=PartialObjectMetadataList, application/json";
const TABLE = "application/json;g=meta.k8s.io;v=v1;as=Table";
// A browser opens six connections to `barque console`, and the health checks need theirs.
const CONCURRENCY = 3;
const PAGE_SIZE = 500;
const MAX_PER_KIND = 10_000;
const MAX_ENTRIES = 100_000;
const MAX_NAMESPACES = 100;
const TIMEOUT_MS = 10_000;
// These show objects of other groups once more.
const MIRROR_GROUPS = ["metrics.k8s.io", "events.k8s.io"];

const RELEASES = { kind: "Release", plural: "releases", page: ["releases"] };
const isSecret = (kind) => resourceName(kind) === "secrets";
const hostsOf = ({ rules = [], tls = [] } = {}) => [...new Set([...rules.map((rule) => rule.host), ...tls.flatMap((entry) => entry.hosts)])].filter(Boolean);

export class SearchIndex {
  entries = [];
  // From a reason to the resources that were not searched in full for it.
  gaps = new Map();
  startedAt = Date.now();
  isLoading = true;
  #counts = new Map();
  #stopper = new AbortController();
  #namespace;
  #isStale;
  #changed;

  // `namespace` is searched where the whole cluster may not be.
  constructor({ namespace, isStale }, changed) {
    this.#namespace = namespace;
    this.#isStale = isStale;
    this.#changed = changed;
    this.#load().catch((error) => this.#gap(`Failed (${error.message})`, "all kinds")).then(() => {
      this.isLoading = false;
      changed();
    });
  }

  close() {
    this.#stopper.abort();
  }

  #gap(reason, resource) {
    this.gaps.set(reason, (this.gaps.get(reason) || new Set()).add(resource));
  }

  #get(path, accept) {
    return json(path, { accept, signal: AbortSignal.any([this.#stopper.signal, AbortSignal.timeout(TIMEOUT_MS)]) });
  }

  async #load() {
    const kinds = [...(await discover()).values()].filter((kind) => !MIRROR_GROUPS.includes(kind.group)).map(knownKind);
    await this.#run([[NAMESPACES, () => this.#listKind(NAMESPACES)]]);
    const others = kinds.filter((kind) => kind !== NAMESPACES && !isSecret(kind)).sort((a, b) => Boolean(b.page) - Boolean(a.page));
    await this.#run([
      ...others.map((kind) => [kind, () => this.#listKind(kind)]),
      ...this.#inEachNamespace(RELEASES, (namespace) => this.#listReleases(namespace)),
      ...kinds.filter(isSecret).flatMap((kind) => this.#inEachNamespace(kind, (namespace) => this.#listSecrets(kind, namespace))),
    ]);
  }

  // A job is a kind and a function that lists some of it.
  async #run(jobs) {
    const work = async () => {
      while (jobs.length > 0 && !this.#stopper.signal.aborted) {
        const [kind, list] = jobs.shift();
        await list().catch((error) => this.#gap(error.status === 403 ? "Forbidden" : `Failed (${error.message})`, resourceName(kind)));
        this.#changed();
      }
    };
    await Promise.all(Array.from({ length: CONCURRENCY }, work));
  }

  #inEachNamespace(kind, list) {
    const listed = this.entries.filter((entry) => entry.kind === NAMESPACES).map((entry) => entry.name);
    const names = [...new Set([this.#namespace, ...listed])].filter(Boolean);
    if (listed.length === 0) this.#confined(kind);
    if (names.length > MAX_NAMESPACES) this.#gap(`Searched in ${MAX_NAMESPACES} namespaces only, including the selected one`, resourceName(kind));
    return names.slice(0, MAX_NAMESPACES).map((namespace) => [kind, () => list(namespace)]);
  }

  #confined(kind) {
    this.#gap(this.#namespace ? `Searched in namespace ${this.#namespace} only` : "Not searched until you select a namespace", resourceName(kind));
  }

  // Returns whether there was room for all objects.
  #add(kind, objects) {
    const count = this.#counts.get(kind) || 0;
    const taken = objects.slice(0, Math.min(MAX_PER_KIND - count, MAX_ENTRIES - this.entries.length));
    for (const { metadata, spec } of taken) this.entries.push(searchEntry(kind, metadata, kind === INGRESSES ? hostsOf(spec) : []));
    this.#counts.set(kind, count + taken.length);
    if (taken.length < objects.length) this.#gap("Too many to search all", resourceName(kind));
    return taken.length === objects.length;
  }

  async #addPages(kind, namespace, accept, objectsOf, options) {
    // Version 0 is served without a quorum, but in one piece.
    let position = this.#isStale ? { resourceVersion: 0 } : {};
    while (position) {
      const page = await this.#get(`${apiPath(kind, { namespace })}?${new URLSearchParams({ limit: PAGE_SIZE, ...options, ...position })}`, accept);
      position = this.#add(kind, objectsOf(page)) && page.metadata?.continue && { continue: page.metadata.continue };
    }
  }

  async #listKind(kind) {
    const list = (namespace) => this.#addPages(kind, namespace, kind === INGRESSES ? undefined : METADATA, (page) => page.items || []);
    try {
      await list("");
    } catch (error) {
      if (error.status !== 403 || !kind.namespaced) throw error;
      if (this.#namespace) await list(this.#namespace);
      this.#confined(kind);
    }
  }

  // Even a Secret's metadata can hold its data, in kubectl's last-applied annotation.
  // A bare table does not, but it names no namespace either.
  #listSecrets(kind, namespace) {
    const objectsOf = (page) => (page.rows || []).map(({ cells: [name] }) => ({ metadata: { namespace, name } }));
    return this.#addPages(kind, namespace, TABLE, objectsOf, { includeObject: "None" });
  }

  async #listReleases(namespace) {
    if (this.#isStale) throw new Error("no quorum or no master");
    const { items } = await this.#get(`/barque/v1/releases/${encodeURIComponent(namespace)}`);
    this.#add(RELEASES, [...new Set(items.map((revision) => revision.name))].map((name) => ({ metadata: { namespace, name } })));
  }
}
