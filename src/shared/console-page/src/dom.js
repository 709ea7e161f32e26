// Making elements. Everything that comes from the cluster becomes text, never
// markup.

import { sortedIndexes } from "./sorting.js";

export const MAX_ROWS = 500;
const SVG = "http://www.w3.org/2000/svg";
const HANDLERS = ["onchange", "onclick", "onclose", "oninput"];

function fill(element, properties, children) {
  for (const [name, value] of Object.entries(properties || {})) {
    if (value === undefined || value === null || value === false) continue;
    if (HANDLERS.includes(name)) element[name] = value;
    else element.setAttribute(name, value === true ? "" : value);
  }
  element.append(...children.flat(Infinity).filter((child) => child !== undefined && child !== null && child !== false));
  return element;
}

export const h = (tag, properties, ...children) => fill(document.createElement(tag), properties, children);
export const svg = (tag, properties, ...children) => fill(document.createElementNS(SVG, tag), properties, children);

function syncAttributes(old, next) {
  // A button that looks the same may now stand for another object.
  for (const name of HANDLERS) if (old[name] !== next[name]) old[name] = next[name];
  for (const { name } of [...old.attributes]) {
    if (!next.hasAttribute(name)) old.removeAttribute(name);
  }
  for (const { name, value } of [...next.attributes]) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
}

// An action's name is its key, or Edit could turn into Delete under the focus.
const keyOf = (node) => node.dataset?.key ?? node.dataset?.action;

// The node that each wanted one becomes: the kept one, the child with its key, the child in its place, or a new one.
function counterparts(parent, wanted, kept) {
  const [keyed, unkeyed] = [new Map(), []];
  for (let child = parent.firstChild; child; child = child.nextSibling) {
    if (keyOf(child) !== undefined) keyed.set(keyOf(child), child);
    else if (child.dataset?.keep === undefined) unkeyed.push(child);
  }
  let place = 0;
  return wanted.map((next) => {
    const [keep, key] = [next.dataset?.keep, keyOf(next)];
    if (keep !== undefined) return kept.get(keep);
    const old = key === undefined ? unkeyed[place++] : keyed.get(key);
    keyed.delete(key);
    return old?.nodeName === next.nodeName ? old : next.cloneNode(false);
  });
}

// Moving a node takes the focus from it, so the others move around the one that has the focus.
function arrange(parent, nodes) {
  if (nodes.length === parent.childNodes.length && nodes.every((node, index) => node === parent.childNodes[index])) return;
  const staying = new Set(nodes);
  for (const child of [...parent.childNodes]) if (!staying.has(child)) child.remove();
  let at = parent.firstChild;
  for (const node of nodes) {
    if (node === at || (node.parentNode === parent && node.contains(document.activeElement))) at = node.nextSibling;
    else parent.insertBefore(node, at);
  }
}

// Makes the children of an element those that are wanted, and leaves alone what
// is equal: nobody shall lose a selection, a scroll position or a click because
// something else has changed. An element with `data-keep` stands for the kept
// one of that key. One with `data-key` is never reused for another key.
export function sync(parent, wanted, kept) {
  const nodes = [...wanted];
  const reals = counterparts(parent, nodes, kept);
  arrange(parent, reals);
  nodes.forEach((next, index) => {
    const real = reals[index];
    if (next.nodeType === Node.TEXT_NODE) {
      if (real.data !== next.data) real.data = next.data;
    } else if (next.dataset.keep === undefined) {
      syncAttributes(real, next);
      sync(real, next.childNodes, kept);
    }
  });
}

class KeyedCell {
  constructor(value, content) {
    Object.assign(this, { value, content });
  }
}

// A table cell that sorts by `value`, a number or text. `content` may be a function, which is called only if the row is shown.
export const sortKey = (value, content) => new KeyedCell(value, content);

const textOf = (content) => [content].flat(Infinity).map((part) => (part === false ? "" : part?.textContent ?? part ?? "")).join(" ").trim();

function valueOf(cell) {
  const value = cell instanceof KeyedCell ? cell.value : cell;
  return typeof value === "number" ? value : textOf(value);
}

function contentOf(cell) {
  const content = cell instanceof KeyedCell ? cell.content : cell;
  return typeof content === "function" ? content() : content;
}

// A row that can hold the focus is known by its first link, or else its first cell, so that the focus moves with the row.
function tableRows(rows) {
  const seen = new Map();
  return rows.map((cells) => {
    const row = h("tr", null, cells.map((cell) => h("td", null, contentOf(cell))));
    if (!row.querySelector("a, button, input, select, summary")) return row;
    const name = row.querySelector("a")?.getAttribute("href") ?? row.firstChild.textContent;
    seen.set(name, (seen.get(name) || 0) + 1);
    row.dataset.key = `${name} ${seen.get(name)}`;
    return row;
  });
}

// The column and direction that the user chose, by table.
const orders = new Map();
export const forgetOrders = () => orders.clear();

// Sorts all rows, then shows the first MAX_ROWS. Tables with the same headings sort together unless `name` tells them apart.
export function table(headings, rows, empty = "Nothing here.", name = "") {
  if (rows.length === 0) return h("p", { class: "faint" }, empty);
  const label = headings.map(textOf).filter(Boolean).join(", ");
  const id = `${name}/${label}`;
  const { column, direction } = orders.get(id) || {};
  // Ascending, descending, then the view's own order. The table redraws itself, since a dialog has no other redraw.
  const sortBy = (chosen) => ({ currentTarget }) => {
    orders.set(id, chosen !== column ? { column: chosen, direction: 1 } : direction === 1 && { column, direction: -1 });
    sync(currentTarget.closest(".scroll"), table(headings, rows, empty, name).childNodes);
  };
  const heading = (text, index) => h("th", { scope: "col", "aria-sort": index === column && (direction === 1 ? "ascending" : "descending") },
    text && h("button", { type: "button", onclick: sortBy(index) }, text));
  const sorted = direction ? sortedIndexes(rows.map((cells) => valueOf(cells[column])), direction).map((index) => rows[index]) : rows;
  return h("div", { class: "scroll", tabindex: 0, role: "group", "aria-label": `Table of ${label}` },
    h("table", null,
      h("caption", { hidden: rows.length <= MAX_ROWS }, rows.length > MAX_ROWS && `Showing the first ${MAX_ROWS} of ${rows.length}.`),
      h("thead", null, h("tr", null, headings.map(heading))),
      h("tbody", null, tableRows(sorted.slice(0, MAX_ROWS)))));
}

// `options` are pairs of a value and its text.
export const select = (id, label, options, current, chosen) =>
  h("select", { id, "aria-label": label, onchange: (event) => chosen(options[event.target.selectedIndex][0]) },
    options.map(([value, text]) => h("option", { value, selected: value === current }, text)));

export const badge = (text, tone) => h("span", { class: `badge ${tone}` }, text);

export function card(title, pairs, properties = {}) {
  return h("section", { class: "card", ...properties }, h("h3", null, title),
    h("dl", null, pairs.filter(([, value]) => value !== undefined && value !== "")
      .map(([name, value]) => [h("dt", null, name), h("dd", null, value)])));
}
