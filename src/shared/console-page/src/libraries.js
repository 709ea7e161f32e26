// Loads the large third-party components (see ../vendor) when they are first needed.
// They are classic scripts, which define globals.

import { h } from "./dom.js";

const loading = new Map();

function load(path) {
  if (!loading.has(path)) {
    loading.set(path, new Promise((resolve, reject) => {
      const element = path.endsWith(".css") ? h("link", { rel: "stylesheet", href: path }) : h("script", { src: path });
      element.onload = resolve;
      element.onerror = () => {
        element.remove();
        loading.delete(path);
        reject(new Error(`cannot load ${path}`));
      };
      document.head.append(element);
    }));
  }
  return loading.get(path);
}

export async function loadCodeMirror() {
  await Promise.all([load("/console/codemirror.css"), load("/console/codemirror.js")]);
  await load("/console/codemirror-yaml.js");
  return window.CodeMirror;
}

export async function loadUplot() {
  await Promise.all([load("/console/uplot.css"), load("/console/uplot.js")]);
  return window.uPlot;
}

export async function loadXterm() {
  await Promise.all([load("/console/xterm.css"), load("/console/xterm.js"), load("/console/xterm-fit.js")]);
  return { Terminal: window.Terminal, FitAddon: window.FitAddon.FitAddon };
}
