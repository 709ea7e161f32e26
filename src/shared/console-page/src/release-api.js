// The routes of releases, and the sources that the views of releases and workloads share.

import { json } from "./api.js";
import { resourceName } from "./kinds.js";

const PERIOD_MS = 3_000;
const LIST_PERIOD_MS = 10_000;
const PARALLEL_REQUESTS = 8;

const segments = (...names) => names.map(encodeURIComponent).join("/");
export const releasePath = (...names) => `/barque/v1/releases/${segments(...names)}`;
export const releaseAddress = ({ namespace, name }, ...revision) => `#/releases/${segments(namespace, name, ...revision)}`;
export const revisionPath = ({ namespace, name, revision }) => `${releasePath(namespace, name)}?revision=${encodeURIComponent(revision)}`;

// A function that adds `objects` and `details` to revisions, since lists lack them.
// A revision's objects never change, so they are read once, and kept for as long as it is passed again.
function completer() {
  let known = new Map();
  const keyOf = (revision) => `${revisionPath(revision)} ${revision.created}`;
  return async (revisions) => {
    const found = new Map();
    for (let start = 0; start < revisions.length; start += PARALLEL_REQUESTS) {
      await Promise.all(revisions.slice(start, start + PARALLEL_REQUESTS).map(async (revision) => {
        const { objects = [], details = {} } = known.get(keyOf(revision)) ?? await json(revisionPath(revision));
        found.set(keyOf(revision), { objects, details });
      }));
    }
    known = found;
    return revisions.map((revision) => ({ ...revision, ...found.get(keyOf(revision)) }));
  };
}

// The newest revision of each release in some namespaces.
export function newestRevisions(state, namespaces) {
  const complete = completer();
  return state.poll(`releases/${namespaces}`, async () => {
    const lists = await Promise.all(namespaces.map((namespace) => json(releasePath(namespace))));
    const newest = new Map(lists.flatMap((list) => list.items).map((revision) => [releaseAddress(revision), revision]));
    return complete([...newest.values()]);
  }, LIST_PERIOD_MS);
}

// What `barque history` lists: `revisions`, newest first, and the number of `hidden` ones. Only the newest has `objects` and `details`.
export function releaseHistory(state, namespace, name) {
  const [path, complete] = [releasePath(namespace, name), completer()];
  return state.poll(path, async () => {
    const { items, hidden = [] } = await json(path);
    return { revisions: [...items.slice(0, -1), ...await complete(items.slice(-1))].toReversed(), hidden: hidden.length };
  }, PERIOD_MS);
}

// What `barque ps` prints.
export function releaseStatus(state, { namespace, name }) {
  const path = releasePath(namespace, name, "status");
  return state.poll(path, () => json(path), PERIOD_MS);
}

// After `barque remove`, or the rollback of an install. Such a revision is "Healthy" because nothing is left to fail.
export const isRemoved = ({ details, undoes, objects }) =>
  Boolean(details?.isRemoval) || (Number.isInteger(undoes) && objects?.every((member) => !member.applied) === true);

// The releases of an object's own namespace that have it.
export function releasesOf(state, kind, { namespace, uid }) {
  const has = (revision) => revision.objects.some((member) => member.storage === resourceName(kind) && member.uid === uid);
  return (newestRevisions(state, [namespace]).value || []).filter(has);
}
