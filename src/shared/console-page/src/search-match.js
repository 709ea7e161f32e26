// Which objects a search finds, and in which order.

import { EVENTS, PODS, qualified, resourceName } from "./kinds.js";

export function searchEntry(kind, { namespace, name }, hosts) {
  const text = `${kind.kind} ${resourceName(kind)} ${qualified({ namespace, name })} ${hosts.join(" ")}`.toLowerCase();
  return { kind, namespace, name, hosts, text };
}

// A word counts most as a whole name, and least as a part of the kind or namespace.
function wordScore({ kind, namespace, name, hosts }, word) {
  const names = [name.toLowerCase(), ...hosts];
  if (names.includes(word) || qualified({ namespace, name }) === word) return 4;
  if (word === kind.kind?.toLowerCase() || word === kind.plural) return 3;
  if (names.some((text) => text.startsWith(word))) return 2;
  return names.some((text) => text.includes(word)) ? 1 : 0;
}

// Among equals, what people deploy comes before what controllers make of it.
const kindRank = (kind) => ({ releases: 0, workloads: 1 })[kind.page?.[0]] ?? (kind === PODS ? 3 : kind.page ? 2 : 4);

// The entries that contain every word, best first.
export function matches(entries, query) {
  const words = query.toLowerCase().split(/\s+/).filter(Boolean);
  // Events are named after their objects, and would bury them.
  const score = (entry) => (entry.kind === EVENTS ? -1 : words.reduce((sum, word) => sum + wordScore(entry, word), 0));
  return entries.filter((entry) => words.every((word) => entry.text.includes(word)))
    .map((entry) => ({ entry, score: score(entry), rank: kindRank(entry.kind) }))
    .sort((a, b) => b.score - a.score || a.rank - b.rank || (a.entry.text < b.entry.text ? -1 : 1))
    .map(({ entry }) => entry);
}
