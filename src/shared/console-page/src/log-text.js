// A log line's text: without control sequences, in colours, and with a search's matches. No DOM.
// Each line starts in the default style, so no line can alter another.

import Anser from "./anser.js";

// As in logs.css.
const BACKGROUND = [13, 18, 23];
const FOREGROUND = [215, 224, 230];
// WCAG's level AA.
const MIN_CONTRAST = 4.5;
// Bounds the elements of a line. Later colours and matches are shown as plain text.
const MAX_STYLES = 100;
const MAX_HIGHLIGHTS = 50;

// ECMA-48: a control sequence (perhaps cut off), a control string such as a title or a
// hyperlink, any other escape sequence, or a control character other than a tab.
const CONTROL = /\x1b\[[0-?]*[ -/]*(?:[@-~]|$)|\x1b[\]PX^_][^\x07\x1b]*(?:\x07|\x1b\\)|\x1b[ -/]*[0-~]|\r+|[\0-\x08\x0a-\x1f\x7f-\x9f]/g;
const STYLE = /^\x1b\[[\d;]{0,64}m$/;
const DECORATIONS = {
  bold: "font-weight:bold", dim: "opacity:.75", italic: "font-style:italic",
  underline: "text-decoration:underline", strikethrough: "text-decoration:line-through",
};

// A terminal would overwrite the text before a carriage return; a log should hide nothing.
function withoutControls(raw, styles) {
  return raw.replace(CONTROL, (control, at) => {
    if (control[0] === "\r") return at > 0 && at + control.length < raw.length ? " " : "";
    return styles > 0 && STYLE.test(control) && styles-- ? control : "";
  });
}

export const plainText = (raw) => withoutControls(raw, 0);

// Finds the text literally, in either case; nothing for no text.
export const searchPattern = (text) => (text ? new RegExp(text.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&"), "gi") : undefined);

function luminance(colour) {
  const [red, green, blue] = colour.map((value) => (value <= 10 ? value / 3294 : ((value / 255 + 0.055) / 1.055) ** 2.4));
  return 0.2126 * red + 0.7152 * green + 0.0722 * blue + 0.05;
}

const contrast = (a, b) => Math.max(luminance(a) / luminance(b), luminance(b) / luminance(a));

// Moves a colour towards white or black until it can be read on the background.
function readable(colour, background) {
  const target = contrast([255, 255, 255], background) > contrast([0, 0, 0], background) ? 255 : 0;
  for (let tenths = 0; ; tenths++) {
    const mixed = colour.map((value) => Math.round(value + (target - value) * tenths / 10));
    if (tenths === 10 || contrast(mixed, background) >= MIN_CONTRAST) return mixed;
  }
}

function styleOf({ fg, bg, decorations }) {
  const [colour, background] = [fg, bg].map((text) => text?.split(",").map(Number));
  return [
    (fg || bg) && `color:rgb(${readable(colour ?? FOREGROUND, background ?? BACKGROUND)})`,
    bg && `background:rgb(${background})`,
    ...new Set(decorations.map((name) => DECORATIONS[name])),
  ].filter(Boolean).join(";");
}

// The offsets at which matches start and end, in turn.
function matchEdges(text, pattern) {
  const edges = [];
  for (const match of pattern ? text.matchAll(pattern) : []) {
    if (edges.push(match.index, match.index + match[0].length) === 2 * MAX_HIGHLIGHTS) break;
  }
  return edges;
}

// A line in pieces of `text`, CSS `style` and `isMatch`. A match may span several styles.
export function segments(raw, pattern) {
  const runs = Anser.ansiToJson(withoutControls(raw, MAX_STYLES), { remove_empty: true });
  const text = runs.map((run) => run.content).join("");
  const [edges, pieces] = [matchEdges(text, pattern), []];
  let [at, edge] = [0, 0];
  for (const run of runs) {
    const [style, runEnd] = [styleOf(run), at + run.content.length];
    while (at < runEnd) {
      while (edges[edge] <= at) edge++;
      const end = Math.min(runEnd, edges[edge] ?? runEnd);
      pieces.push({ text: text.slice(at, end), style, isMatch: edge % 2 === 1 });
      at = end;
    }
  }
  return pieces;
}
