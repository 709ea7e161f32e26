// The scrolling box of a log. Lines wrap, so their heights are unknown until they are drawn:
// the box holds only the lines around the reader, and moves that window near its edges.

import { h } from "./dom.js";
import { indexOf } from "./log-lines.js";

// On each side of the window's centre.
const SIDE_LINES = 200;
const SIDE_CHARACTERS = 100_000;
const END_TOLERANCE_PX = 4;

// How many lines from `index` on, in a direction, fit into one side.
function reach(lines, index, step) {
  let [count, characters] = [0, 0];
  for (; lines[index] && count < SIDE_LINES && characters < SIDE_CHARACTERS; index += step, count++) characters += lines[index].raw.length;
  return count;
}

export class LogWindow {
  element = h("div", { class: "log-lines mono", id: "log", tabindex: 0, role: "region", "aria-label": "Log" });
  isFollowing = true;
  // The index of the first line in view.
  position = 0;
  #rows = new Map();
  #shown = [];
  #centre;
  #target;
  #hasEarlier = false;
  #hasLater = false;
  #scrollTop = 0;
  #changed;

  // `changed` asks for a call of `draw`.
  constructor(changed) {
    this.#changed = changed;
    this.element.addEventListener("scroll", () => this.#scrolled());
    this.element.addEventListener("keydown", (event) => {
      if (event.shiftKey || !["Home", "End"].includes(event.key)) return;
      event.preventDefault();
      if (event.key === "Home") this.goTo(0);
      else this.follow();
    });
  }

  follow() {
    if (this.#hasSelection()) getSelection().removeAllRanges();
    [this.isFollowing, this.#centre, this.#target] = [true, undefined, undefined];
    this.#changed();
  }

  pause() {
    this.isFollowing = false;
    this.#changed();
  }

  goTo(index) {
    this.#target = index;
    this.pause();
  }

  // Rows are kept while their line is in the window, which preserves a selection, unless `isRestyled`.
  draw(lines, makeRow, isRestyled) {
    const box = this.element;
    // A redraw of the page may move the box, which resets its position without an event.
    if (box.scrollTop === 0) box.scrollTop = this.#scrollTop;
    if (this.#hasSelection()) this.isFollowing = false;
    const target = lines[Math.min(this.#target, lines.length - 1)];
    const anchor = target ?? this.#firstInView();
    const offset = target || !anchor ? 0 : this.#rows.get(anchor).offsetTop - box.scrollTop;
    if (this.isFollowing) this.#centre = undefined;
    else if (target || !this.#centre || this.#isNearEdge()) this.#centre = anchor;

    const centre = this.#centre ? indexOf(lines, this.#centre) : lines.length;
    const [start, end] = [centre - reach(lines, centre - 1, -1), centre + reach(lines, centre, 1)];
    [this.#hasEarlier, this.#hasLater, this.#target] = [start > 0, end < lines.length, undefined];
    this.#show(lines.slice(start, end), makeRow, isRestyled);

    const top = this.isFollowing ? box.scrollHeight : (this.#rows.get(anchor)?.offsetTop ?? offset) - offset;
    // Setting it would interrupt smooth scrolling.
    if (Math.abs(top - box.scrollTop) >= 1) box.scrollTop = top;
    this.#scrollTop = box.scrollTop;
    this.position = start + Math.max(0, this.#shown.indexOf(this.#firstInView()));
  }

  #show(lines, makeRow, isRestyled) {
    const kept = new Set(isRestyled ? [] : lines);
    for (const [line, row] of this.#rows) {
      if (kept.has(line)) continue;
      row.remove();
      this.#rows.delete(line);
    }
    let next = this.element.firstChild;
    for (const line of lines) {
      if (this.#rows.has(line)) next = this.#rows.get(line).nextSibling;
      else this.#rows.set(line, this.element.insertBefore(makeRow(line), next));
    }
    this.#shown = lines;
  }

  #scrolled() {
    const { scrollTop } = this.element;
    if (scrollTop === this.#scrollTop) return;
    if (this.#distanceToEnd() <= END_TOLERANCE_PX && !this.#hasLater) this.isFollowing = true;
    else if (scrollTop < this.#scrollTop) this.isFollowing = false;
    this.#scrollTop = scrollTop;
    this.#changed();
  }

  #distanceToEnd() {
    return this.element.scrollHeight - this.element.clientHeight - this.element.scrollTop;
  }

  #isNearEdge() {
    const { scrollTop, clientHeight } = this.element;
    return (this.#hasEarlier && scrollTop < clientHeight) || (this.#hasLater && this.#distanceToEnd() < clientHeight);
  }

  #firstInView() {
    const { scrollTop } = this.element;
    return this.#shown.find((line) => this.#rows.get(line).offsetTop + this.#rows.get(line).offsetHeight > scrollTop + 1);
  }

  #hasSelection() {
    const selection = getSelection();
    return !selection.isCollapsed && this.element.contains(selection.anchorNode);
  }
}
