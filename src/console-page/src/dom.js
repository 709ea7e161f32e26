// Making elements. Everything that comes from the cluster becomes text, never
// markup.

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

// Makes the children of an element those that are wanted, and leaves alone what
// is equal: nobody shall lose a selection, a scroll position or a click because
// something else has changed. An element with `data-keep` stands for the kept
// one of that key.
export function sync(parent, wanted, kept) {
  const nodes = [...wanted];
  let at = parent.firstChild;
  for (const next of nodes) {
    const key = next.dataset?.keep;
    const isReusable = at?.nodeName === next.nodeName && at.dataset?.keep === undefined;
    const real = key !== undefined ? kept.get(key) : isReusable ? at : next.cloneNode(false);
    if (!at) parent.append(real);
    else if (at !== real) at.replaceWith(real);
    if (next.nodeType === Node.TEXT_NODE) {
      if (real.data !== next.data) real.data = next.data;
    } else if (key === undefined) {
      syncAttributes(real, next);
      sync(real, next.childNodes, kept);
    }
    at = real.nextSibling;
  }
  while (parent.childNodes.length > nodes.length) parent.lastChild.remove();
}

export function table(headings, rows, empty = "Nothing here.") {
  if (rows.length === 0) return h("p", { class: "faint" }, empty);
  return h("div", { class: "scroll" },
    h("table", null,
      h("thead", null, h("tr", null, headings.map((text) => h("th", null, text)))),
      h("tbody", null, rows.map((cells) => h("tr", null, cells.map((cell) => h("td", null, cell)))))));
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
