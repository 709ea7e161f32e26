// Where in pasted text the master's refusal lies. Pure. Only the master parses the text:
// the scan here finds lines and words for messages, and never decides what is applied.

const COMPOSE_KEYS = ["services", "include", "volumes", "secrets", "configs"];
const FORCE_ADVICE = "To take these fields over, select \"Force conflicts\" and preview again.";

function parsed(text) {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}

export const mediaType = (text) => (parsed(text) === undefined ? "application/yaml" : "application/json");

// Nothing if the document is written in a style that this cannot scan.
function topLevelKeys(lines) {
  const object = parsed(lines.join("\n"));
  if (object) return Object.keys(object);
  const indent = lines[0].search(/\S/);
  const keyOf = (line) => (line.search(/\S/) === indent ? /^\s*["']?([\w.-]+)["']?\s*:/.exec(line)?.[1] : undefined);
  return keyOf(lines[0]) && lines.map(keyOf).filter(Boolean);
}

// The documents that are not empty, as the master counts them, each with its first line.
function documentsOf(text) {
  const documents = [];
  let current;
  text.split("\n").forEach((whole, index) => {
    const line = whole.replace(/^(---|\.\.\.)(\s+|$)/, "");
    if (line !== whole) current = undefined;
    if (/^\s*(#|$)/.test(line) || (!current && /^(%|(null|~)\s*$)/.test(line))) return;
    if (!current) documents.push(current = { line: index + 1, lines: [] });
    current.lines.push(line);
  });
  return documents.map(({ line, lines }) => ({ line, keys: topLevelKeys(lines) }));
}

const isCompose = ({ keys = [] }) => !keys.includes("kind") && !keys.includes("apiVersion") && COMPOSE_KEYS.some((key) => keys.includes(key));
const mayBeList = ({ keys }) => !keys || keys.includes("items");

// `field` is a position such as `items[2]`, in which the objects of a List count one by one.
function locate(documents, field) {
  const position = Number(/\d+/.exec(field)[0]);
  if (documents.slice(0, position + 1).some(mayBeList)) return { place: `Object ${position + 1}` };
  // The master appends the objects to prune.
  if (position >= documents.length) return { place: "Pruning" };
  const { line } = documents[position];
  return { place: `Document ${position + 1}, line ${line}`, line };
}

// What an ApiError of the route says about the text: entries with `message`, and perhaps `place`, `line` and `advice`.
export function problemsOf(error, text) {
  const documents = documentsOf(text);
  const causes = (error.details?.causes || []).filter(({ field }) => /^items\[\d+\]$/.test(field));
  const line = Number(/yaml: line (\d+):/.exec(error.message)?.[1]);
  if (causes.length === 0 && line) {
    const number = Math.max(1, documents.filter((document) => document.line <= line).length);
    return [{ place: `Document ${number}, line ${line}`, line, message: error.message }];
  }
  if (causes.length === 0) return [{ message: error.message }];
  if (documents.some(isCompose)) {
    return [{
      message: "This is a Compose file. Only the command converts one, because that needs the project's other files and its builds.",
      advice: "In the project's directory, run: barque apply",
    }];
  }
  const runsJobs = /helm\.sh\/hook|barque\.dev\/run-first/.test(text);
  return causes.map(({ field, message, details = {} }) => {
    const where = locate(documents, field);
    if (details.duplicateOf) return { ...where, message: `${details.name} is already defined: ${locate(documents, details.duplicateOf).place.toLowerCase()}.` };
    if (details.isFieldConflict) return { ...where, message, advice: FORCE_ADVICE };
    const isReplaceable = runsJobs && message.startsWith("job.batch/");
    return { ...where, message, advice: isReplaceable && "Only the command replaces a hook or a Job that runs first: barque apply -f FILE" };
  });
}
