// The log viewer of a Pod, a workload or a release: its controls, its rows and its download.

import { h, select, sync } from "./dom.js";
import { PODS } from "./kinds.js";
import { NO_TIME, toDate } from "./log-lines.js";
import { LogSession, MAX_STREAMS, serviceOf } from "./log-session.js";
import { searchPattern, segments } from "./log-text.js";
import { LogWindow } from "./log-window.js";
import { groupBy } from "./status.js";
import { containersOf } from "./terminations.js";

const HISTORY_LINES = [500, 5_000, 50_000];
const LABEL_COLOURS = 6;
const MAX_NAMES = 3;
const DOWNLOAD_TIMEOUT_MS = 60_000;
const TIME = new Intl.DateTimeFormat(undefined, {
  month: "short", day: "2-digit", hour: "2-digit", minute: "2-digit", second: "2-digit", fractionalSecondDigits: 3, hourCycle: "h23",
});

const number = (count) => count.toLocaleString("en");
const counted = (count, noun) => `${number(count)} ${noun}${count === 1 ? "" : "s"}`;
const fullName = ({ podName, container, hasSiblings }) => (hasSiblings ? `${podName}/${container}` : podName);
const omission = ({ omitted }) => (omitted ? ` … ${counted(omitted, "more character")} not kept` : "");
const redraw = (element, ...content) => sync(element, h("div", null, content).childNodes);

// One paragraph for each distinct text in a field of the sources.
function remarks(sources, field, tone, verb) {
  return [...groupBy(sources.filter((source) => source[field]), (source) => source[field])].map(([text, group]) => {
    const more = group.length > MAX_NAMES ? ` and ${group.length - MAX_NAMES} more` : "";
    return h("p", { class: tone }, `${group.slice(0, MAX_NAMES).map(fullName).join(", ")}${more}${verb}: ${text}`);
  });
}

function download(name, lines) {
  const text = lines.map((line) => `${line.time} ${fullName(line.source)} | ${line.text}${omission(line)}\n`).join("");
  const href = URL.createObjectURL(new Blob([text], { type: "text/plain;charset=utf-8" }));
  h("a", { href, download: `${name}.log` }).click();
  setTimeout(() => URL.revokeObjectURL(href), DOWNLOAD_TIMEOUT_MS);
}

class LogViewer {
  #choice = { service: "", pod: "", container: "", previous: false, tailLines: HISTORY_LINES[0] };
  #pods = [];
  #podsProblem = "";
  #wasStale = false;
  #session;
  #window = new LogWindow(() => this.#schedule());
  #showsTimes = false;
  #pattern;
  #rowFormat;
  #colours = new WeakMap();
  #colourCount = 0;
  #frame = 0;
  #isClosed = false;
  #choices = h("span", { class: "log-choices" });
  #remarks = h("div", { id: "log-remarks", class: "prose", role: "status" });
  #count = h("span", { id: "log-count", class: "faint" });
  // With any step, an arrow key moves by a hundredth of the log.
  #position = h("input", { type: "range", id: "log-position", min: 0, step: "any", "aria-label": "Position in the log", oninput: () => this.#seek() });
  #follow = h("button", { type: "button", id: "log-follow", onclick: () => (this.#window.isFollowing ? this.#window.pause() : this.#window.follow()) });
  #download = h("button", { type: "button", id: "log-download", onclick: () => download(this.#fileName(), this.#lines()) });

  constructor() {
    const checkbox = (id, label, set) => h("label", null, h("input", { type: "checkbox", id, onchange: ({ target }) => set(target.checked) }), ` ${label}`);
    const search = ({ target }) => {
      this.#pattern = searchPattern(target.value);
      this.#window.follow();
    };
    const showTimes = (isOn) => {
      this.#showsTimes = isOn;
      this.#schedule();
    };
    const history = HISTORY_LINES.map((lines) => [lines, `Last ${number(lines)} lines`]);
    this.element = h("div", { class: "log-viewer" },
      h("div", { class: "log-bar" },
        h("input", { type: "search", id: "log-search", placeholder: "Search", "aria-label": "Search the log", oninput: search }),
        this.#choices,
        select("log-history", "History of each container", history, HISTORY_LINES[0], (tailLines) => this.#choose({ tailLines })),
        checkbox("log-times", "Times", showTimes),
        checkbox("previous", "Previous container", (previous) => this.#choose({ previous }))),
      this.#remarks,
      this.#window.element,
      h("div", { class: "log-bar" }, this.#follow, this.#position, this.#count, this.#download));
    this.#choose({});
  }

  update(state, podsNow) {
    const watch = state.watch(PODS);
    this.#podsProblem = watch.loaded ? "" : watch.error ? `Pods cannot be listed: ${watch.error}` : "Loading…";
    // A list that is missing does not mean that the Pods are gone.
    if (watch.loaded) this.#pods = podsNow();
    // A stream on a connection that died in silence would wait for its timeout.
    if (this.#wasStale && !state.isStale) this.#session.reconnect();
    this.#wasStale = state.isStale;
    this.#session.update(this.#pods);
    this.#drawChoices();
    this.#schedule();
  }

  close() {
    this.#isClosed = true;
    this.#session.close();
  }

  #choose(changes) {
    this.#choice = { ...this.#choice, ...changes };
    this.#session?.close();
    this.#session = new LogSession(this.#choice, () => this.#schedule());
    this.#session.update(this.#pods);
    this.#drawChoices();
    this.#window.follow();
  }

  #seek() {
    if (this.#position.valueAsNumber >= Number(this.#position.max)) this.#window.follow();
    else this.#window.goTo(Math.floor(this.#position.valueAsNumber));
  }

  #fileName() {
    const { service, pod } = this.#choice;
    const services = new Set(this.#pods.map(serviceOf));
    const common = this.#pods.length === 1 ? this.#pods[0].metadata.name : services.size === 1 ? [...services][0] : this.#pods[0]?.metadata.namespace;
    return pod || service || common || "pods";
  }

  #drawChoices() {
    const { service, pod } = this.#choice;
    const ofService = this.#pods.filter((candidate) => !service || serviceOf(candidate) === service);
    const containers = ofService.filter(({ metadata }) => !pod || metadata.name === pod).map(containersOf);
    const menu = (field, noun, names, reset) => {
      const current = this.#choice[field];
      // What was chosen stays on offer when it is gone.
      const offered = [...new Set([...names, current])].filter(Boolean).sort();
      const options = [["", `All ${noun}s`], ...offered.map((name) => [name, name])];
      const element = select(`log-${field}`, `Log of which ${noun}`, options, current, (name) => this.#choose({ ...reset, [field]: name }));
      element.hidden = offered.length < 2 && !current;
      return element;
    };
    redraw(this.#choices,
      menu("service", "service", this.#pods.map(serviceOf), { pod: "", container: "" }),
      menu("pod", "Pod", ofService.map(({ metadata }) => metadata.name), { container: "" }),
      menu("container", "container", containers.some((list) => list.length > 1) ? containers.flat().map(({ name }) => name) : []));
    // Once a user has chosen, a menu ignores the `selected` attribute.
    for (const element of this.#choices.children) {
      const current = this.#choice[element.id.replace("log-", "")];
      if (element.value !== current) element.value = current;
    }
  }

  #schedule() {
    this.#frame ||= requestAnimationFrame(() => {
      this.#frame = 0;
      if (!this.#isClosed) this.#draw();
    });
  }

  // The lines that match the search. Each is searched once for a pattern, not in every frame.
  #lines() {
    const [lines, pattern] = [this.#session.buffer.lines(), this.#pattern];
    return !pattern ? lines : lines.filter((line) => {
      if (line.searchedFor !== pattern) [line.searchedFor, line.isMatch] = [pattern, line.text.search(pattern) >= 0];
      return line.isMatch;
    });
  }

  #row(line) {
    const { source, time } = line;
    const label = this.#session.hasSeveralPods ? fullName(source) : source.hasSiblings && !this.#choice.container && source.container;
    if (!this.#colours.has(source)) this.#colours.set(source, this.#colourCount++ % LABEL_COLOURS);
    return h("div", { class: line.isMarker && "log-marker" },
      this.#showsTimes && time !== NO_TIME && h("time", { datetime: toDate(time).toISOString() }, `${TIME.format(toDate(time))} `),
      label && h("span", { class: `log-label log-label-${this.#colours.get(source)}` }, `${label} `),
      segments(line.raw, this.#pattern).map(({ text, style, isMatch }) => (isMatch ? h("mark", null, text) : style ? h("span", { style }, text) : text)),
      line.omitted > 0 && h("span", { class: "log-marker" }, omission(line)));
  }

  #draw() {
    const [lines, { buffer, leftOut, hasSeveralPods }] = [this.#lines(), this.#session];
    const format = [this.#showsTimes, hasSeveralPods, this.#pattern].join();
    this.#window.draw(lines, (line) => this.#row(line), format !== this.#rowFormat);
    this.#rowFormat = format;

    const sources = [...this.#session.sources.values()].filter((source) => !source.isClosed);
    redraw(this.#remarks,
      this.#podsProblem ? h("p", { class: "faint" }, this.#podsProblem) : sources.length === 0 && h("p", { class: "faint" }, "No Pods."),
      remarks(sources, "problem", "bad", " cannot be read"),
      remarks(sources, "absence", "faint", ""),
      leftOut > 0 && h("p", { class: "warn" }, `${counted(leftOut, "container")} left out: at most ${MAX_STREAMS} are read at once. Choose a service or a Pod.`));

    const total = counted(buffer.lines().length, "line");
    const isLoading = sources.some((source) => !source.hasResponded && !source.problem && !source.absence);
    redraw(this.#count, this.#pattern ? `${number(lines.length)} of ${total}` : total,
      buffer.dropped > 0 && `, ${number(buffer.dropped)} older dropped`, isLoading && ", loading…");
    redraw(this.#follow, this.#window.isFollowing ? "Pause" : "Follow");
    redraw(this.#download, this.#pattern ? "Download matches" : "Download");
    this.#download.disabled = lines.length === 0;
    this.#position.max = lines.length;
    this.#position.value = this.#window.isFollowing ? lines.length : this.#window.position;
  }
}

// A placeholder for the merged log of the Pods that `podsNow` returns. `key` tells viewers apart.
export function logSection(state, key, podsNow) {
  const id = `log/${key}`;
  const placeholder = state.panel(id, () => {
    const viewer = new LogViewer();
    return Object.assign(viewer.element, { viewer, close: () => viewer.close() });
  });
  state.kept.get(id).viewer.update(state, podsNow);
  return placeholder;
}
