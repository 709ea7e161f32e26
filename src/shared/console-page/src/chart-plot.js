// One chart's canvas, drawn by uPlot. It follows its container's width and the colour scheme.

import { isolated } from "./chart-data.js";
import { h } from "./dom.js";
import { loadUplot } from "./libraries.js";
import { clockTime } from "./units.js";

const HEIGHT = 190;
const FONT_SIZE = 11;
const FONT_FAMILY = 'system-ui, "DejaVu Sans", sans-serif';
const LABEL_ROWS = 3;

// A function, because uPlot asks again at each drawing.
const colour = (name) => () => getComputedStyle(document.body).getPropertyValue(`--${name}`).trim();

// In the order of `columns`; later ones are drawn on top. The key in charts.css shows the same strokes.
function series() {
  const line = (name, more) => ({
    stroke: colour(name),
    width: 1.5,
    points: { show: false, size: 6, fill: colour(name), filter: (plot, index) => isolated(plot.data[index]) },
    ...more,
  });
  return [
    {},
    line("bad", { dash: [8, 4] }),
    line("faint", { dash: [2, 3] }),
    line("accent", { width: 2 }),
    { stroke: colour("warn"), paths: () => null, points: { show: true, size: 6, width: 1.5, fill: colour("card") } },
  ];
}

const columns = (points) => [
  (point) => point.time,
  (point) => point.limit,
  (point) => point.requests,
  (point) => (point.share ? null : point.used),
  (point) => (point.share ? point.used : null),
].map((valueOf) => points.map((point) => valueOf(point) ?? null));

// Newest first: a label that finds no free row is left to the text below the chart.
function drawDeploys(plot, deploys) {
  const { ctx, bbox } = plot;
  const [gap, rowHeight] = [4 * devicePixelRatio, (FONT_SIZE + 3) * devicePixelRatio];
  const freeUntil = Array(LABEL_ROWS).fill(Infinity);
  ctx.save();
  Object.assign(ctx, { font: `${FONT_SIZE * devicePixelRatio}px ${FONT_FAMILY}`, textAlign: "left", textBaseline: "top", fillStyle: colour("text")() });
  for (const { time, label } of deploys.toReversed()) {
    const x = Math.round(Math.min(plot.valToPos(time, "x", true), bbox.left + bbox.width));
    const { width } = ctx.measureText(label);
    const left = x - gap - width >= bbox.left ? x - gap - width : x + gap;
    const row = freeUntil.findIndex((edge) => left + width + gap <= edge);
    ctx.globalAlpha = 0.45;
    ctx.fillRect(x, bbox.top, devicePixelRatio, bbox.height);
    ctx.globalAlpha = 1;
    if (row < 0) continue;
    freeUntil[row] = left;
    ctx.fillText(label, left, bbox.top + row * rowHeight);
  }
  ctx.restore();
}

// An element for `state.panel`. Its `show` takes `{ from, to, top, points, deploys }`.
export function plotPanel({ format, steps }, describe) {
  const [area, readout] = [h("div", { class: "chart-area" }), h("div", { class: "chart-readout faint" })];
  // The text beside the chart says the same.
  const panel = h("div", null, h("div", { "aria-hidden": "true" }, area, readout));
  const scheme = matchMedia("(prefers-color-scheme: dark)");
  let [plot, model, drawn, isClosed] = [undefined, undefined, "", false];

  const axis = (more) => ({ stroke: colour("faint"), font: `${FONT_SIZE}px ${FONT_FAMILY}`, grid: { stroke: colour("line"), width: 1 }, ticks: { show: false }, ...more });
  const showPointed = ({ cursor }) => {
    const point = model.points[cursor.idx];
    readout.textContent = point?.used === undefined ? "" : describe(point);
  };
  const options = () => ({
    width: area.clientWidth,
    height: HEIGHT,
    padding: [8, 24, 0, 0],
    legend: { show: false },
    cursor: { y: false, points: { show: false }, drag: { x: false, y: false } },
    scales: { x: { range: () => [model.from, model.to] }, y: { range: () => [0, model.top] } },
    axes: [
      axis({ size: 26, space: 64, incrs: [60, 120, 300, 600, 900, 1_800], values: (_, times) => times.map((time) => clockTime(time * 1_000)) }),
      axis({ size: 76, space: 28, incrs: steps, values: (_, values) => values.map((value) => format(value)) }),
    ],
    series: series(),
    hooks: { draw: [(drawing) => drawDeploys(drawing, model.deploys)], setCursor: [showPointed] },
  });

  // It also reports the first size, so the plot is made once the panel is in the page.
  const sizeObserver = (Uplot) => new ResizeObserver(() => {
    if (area.clientWidth === 0) return;
    if (plot) plot.setSize({ width: area.clientWidth, height: HEIGHT });
    else plot = new Uplot(options(), columns(model.points), area);
  });
  let observer;
  loadUplot().then((Uplot) => {
    if (!Uplot) throw new Error("uPlot did not start");
    if (isClosed) return;
    observer = sizeObserver(Uplot);
    observer.observe(area);
  }).catch((error) => panel.replaceChildren(h("p", { class: "notice" }, `The chart cannot be drawn: ${error.message}`)));

  const redraw = () => plot?.redraw();
  scheme.addEventListener("change", redraw);
  area.style.height = `${HEIGHT}px`;
  return Object.assign(panel, {
    show(next) {
      // The page is redrawn at every change in the cluster.
      const text = JSON.stringify(next);
      if (text === drawn) return;
      [model, drawn] = [next, text];
      plot?.setData(columns(model.points));
    },
    close() {
      isClosed = true;
      observer?.disconnect();
      scheme.removeEventListener("change", redraw);
      plot?.destroy();
    },
  });
}
