// Comparing and merging texts, line by line.

import { h } from "./dom.js";
import Diff from "./jsdiff.js";

const CONTEXT_LINES = 3;
const TIMEOUT_MS = 2_000;

const linesOf = (text) => text.replace(/\n$/, "").split("\n").map((line) => `${line}\n`);

// Each edit replaces the lines of `before` from `start` up to `end` with `lines`.
function edits(before, after) {
  const runs = new Diff().diff(before, after, { timeout: TIMEOUT_MS });
  if (!runs) return [{ start: 0, end: before.length, lines: after }];
  const found = [];
  let at = 0;
  for (const { added, removed, count, value } of runs) {
    if ((added || removed) && found.at(-1)?.end !== at) found.push({ start: at, end: at, lines: [] });
    if (added) found.at(-1).lines = linesOf(value);
    else at += count;
    if (removed) found.at(-1).end = at;
  }
  return found;
}

// A unified diff; nothing if the texts are equal.
export function diffView(oldText, newText) {
  const before = linesOf(oldText);
  const all = edits(before, linesOf(newText));
  const block = (tag, sign, lines) => lines.length > 0 && h(tag, null, lines.map((line) => sign + line).join(""));
  const context = (start, end) => block("span", "  ", before.slice(start, end));
  let shown = 0;
  return all.length > 0 && h("pre", { class: "diff" }, all.map(({ start, end, lines }, index) => {
    const from = Math.max(shown, start - CONTEXT_LINES);
    const gap = from > shown && h("span", { class: "faint" }, "…\n");
    shown = Math.min(end + CONTEXT_LINES, all[index + 1]?.start ?? Infinity);
    return [gap, context(from, start), block("del", "- ", before.slice(start, end)), block("ins", "+ ", lines), context(end, shown)];
  }));
}

// Makes both sides' changes to `baseText`. Where they overlap `mine` wins; `overridden` counts those places.
export function merge(baseText, mineText, theirText) {
  const base = linesOf(baseText);
  const mine = edits(base, linesOf(mineText));
  const isSame = (a, b) => a.start === b.start && a.end === b.end && a.lines.join("") === b.lines.join("");
  const theirs = edits(base, linesOf(theirText)).filter((edit) => !mine.some((own) => isSame(own, edit)));
  const kept = theirs.filter((edit) => !mine.some((own) => own.start < edit.end && edit.start < own.end));
  let [text, at] = ["", 0];
  for (const { start, end, lines } of [...kept, ...mine].sort((a, b) => a.start - b.start || a.end - b.end)) {
    text += base.slice(at, start).join("") + lines.join("");
    at = end;
  }
  return { text: text + base.slice(at).join(""), overridden: theirs.length - kept.length };
}
