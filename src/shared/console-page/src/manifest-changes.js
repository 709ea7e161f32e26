// The items of a dry run as text for a diff, by the rules of `barque diff`. Pure.

const BOOKKEEPING = ["creationTimestamp", "generation", "managedFields", "resourceVersion", "uid"];
// It repeats the whole object, a Secret's values included.
const LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration";
const PLAIN = /^[A-Za-z/][\w./@-]*(:[\w./@-]+)*$/;
const KEYWORD = /^(true|false|null|yes|no|on|off|y|n)$/i;

export const isSecret = (object) => object?.apiVersion === "v1" && object.kind === "Secret";

// Keeps the digits of integers that JavaScript's numbers would round.
export const parseExactly = (text) => JSON.parse(text, (_, value, context) =>
  (typeof value === "number" && !Number.isSafeInteger(value) && /^-?\d+$/.test(context?.source) ? BigInt(context.source) : value));

const isFilled = (value) => typeof value === "object" && value !== null && Object.keys(value).length > 0;
const indented = (lines) => lines.map((line) => `  ${line}`);

function scalar(value) {
  const isPlain = typeof value === "bigint" || (typeof value === "string" && PLAIN.test(value) && !KEYWORD.test(value));
  return isPlain ? String(value) : JSON.stringify(value);
}

// YAML for people to read. It is never sent anywhere.
function linesOf(value) {
  if (typeof value === "string" && value.includes("\n") && !/[\0-\x08\x0b-\x1f]/.test(value)) {
    return [value.endsWith("\n") ? "|" : "|-", ...indented(value.replace(/\n$/, "").split("\n"))];
  }
  if (!isFilled(value)) return [scalar(value)];
  if (Array.isArray(value)) return value.flatMap((item) => linesOf(item).map((line, index) => `${index ? " " : "-"} ${line}`));
  return Object.keys(value).sort().flatMap((key) => {
    const lines = linesOf(value[key]);
    if (!isFilled(value[key])) return [`${scalar(key)}: ${lines[0]}`, ...lines.slice(1)];
    return [`${scalar(key)}:`, ...(Array.isArray(value[key]) ? lines : indented(lines))];
  });
}

// An object without its status and bookkeeping; empty for none.
export function contentOf(object) {
  if (!object) return "";
  const content = structuredClone(object);
  const { metadata } = content;
  delete content.status;
  for (const key of BOOKKEEPING) delete metadata[key];
  delete metadata.annotations?.[LAST_APPLIED];
  if (!isFilled(metadata.annotations)) delete metadata.annotations;
  return `${linesOf(content).join("\n")}\n`;
}

// The keys to which two versions of a Secret give different values.
export const replacedKeys = (one, other) =>
  Object.keys(one?.data || {}).filter((key) => Object.hasOwn(other?.data || {}, key) && other.data[key] !== one.data[key]);

// Hides a Secret's values, but not which of them differ.
function masked(object, other, marker) {
  if (!isSecret(object) || !object.data) return object;
  const differing = replacedKeys(object, other);
  return { ...object, data: Object.fromEntries(Object.keys(object.data).map((key) => [key, differing.includes(key) ? marker : "***"])) };
}

// The object before and after.
export const versionsOf = ({ previous, object }) =>
  [contentOf(masked(previous, object, "*** (before)")), contentOf(masked(object, previous, "*** (after)"))];

// Equal for two dry runs of one text if the cluster has not changed in between. The new versions do
// not count: each dry run makes up other uids, addresses and ports for them.
export const fingerprintOf = ({ items, pruned, kept, release }) =>
  JSON.stringify([items.map(({ name, result, previous }) => [name, result, previous?.metadata.uid, contentOf(previous)]), pruned, kept, release]);
