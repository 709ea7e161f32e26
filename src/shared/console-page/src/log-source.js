// Reads one container's log across restarts and broken connections.
//
// Two things cannot be believed. The end of a response: a master that shuts down ends it as
// if the log were complete. And the Pod's status: the node may already serve the next run as
// the current one. So a log counts as read only when a second request adds nothing, and a
// response continues a run only if it starts with a line that is no newer than the cursor.

import { pause, stream } from "./api.js";
import { PODS, apiPath } from "./kinds.js";
import { Cursor, LineSplitter, NO_TIME, latestOf, parseTime } from "./log-lines.js";
import { isFinished } from "./status.js";
import { containersOf, terminationText } from "./terminations.js";

const RETRY_MS = 1_000;
const REFUSED_RETRY_MS = 30_000;
// A quiet container and a connection that died in silence look the same.
const IDLE_TIMEOUT_MS = 60_000;
// How often to wait for the status to report a restart, before a gap is put down to log rotation.
const MAX_DISCONTINUITIES = 10;
const MAX_DRAIN_REQUESTS = 5;
const GAP = "Lines may be missing here.";
// Ends an attempt without being a problem to show.
const RETRY = new Error("retry");

export class LogSource {
  // Why the log cannot be read, and why there is none.
  problem = "";
  absence = "";
  hasResponded = false;
  isClosed = false;
  #pod;
  #options;
  #cursor = new Cursor();
  #attempt = new AbortController();
  #tailLines;
  // The run being read, as its restart count, and the run that has been read to its end.
  #run;
  #drained;
  // Whether the cursor is within that run.
  #isAnchored = false;
  #discontinuities = 0;
  #isFollowing = false;
  #isGone = false;
  #wasInterrupted = false;
  #rest;

  // `options` has `previous`, `tailLines`, and the callbacks `add(line)` and `changed()`.
  constructor(pod, container, options) {
    this.podName = pod.metadata.name;
    this.container = container;
    this.hasSiblings = containersOf(pod).length > 1;
    this.#pod = pod;
    this.#options = options;
    this.#tailLines = options.tailLines;
    this.#loop();
  }

  get #container() {
    return containersOf(this.#pod).find(({ name }) => name === this.container);
  }

  // Whether it is expected to make no further request.
  get isDone() {
    const { role, status } = this.#container;
    const isOver = isFinished(this.#pod) || (role && status?.state?.terminated?.exitCode === 0);
    return Boolean(this.absence ? this.#options.previous || isOver : isOver && this.#drained !== undefined);
  }

  // Without a Pod, an open response is still read to its end.
  update(pod) {
    if (pod) this.#pod = pod;
    this.#isGone = !pod;
    if (this.#isFollowing && this.#container.status?.restartCount > this.#run) this.reconnect();
  }

  reconnect() {
    this.#attempt.abort(RETRY);
  }

  close() {
    this.isClosed = true;
    this.reconnect();
  }

  async #loop() {
    while (!this.isClosed && !this.#isGone) {
      let delay = RETRY_MS;
      try {
        await (this.#options.previous ? this.#readPrevious() : this.#readCurrent());
      } catch (error) {
        if (error !== RETRY) this.problem = error.message;
        if (error.status === 403) delay = REFUSED_RETRY_MS;
        // A deleted Pod's log is refused shortly before the watch reports the deletion.
        if (![400, 404].includes(error.status)) this.#wasInterrupted = true;
      }
      this.#options.changed();
      await pause(delay);
    }
    if (this.isClosed) return;
    if (this.#rest) this.#add(this.#rest, this.#cursor.resume());
    if (this.#cursor.latest) this.#mark(`The Pod is gone.${this.#wasInterrupted ? ` ${GAP}` : ""}`);
    this.close();
    this.#options.changed();
  }

  async #readPrevious() {
    const id = this.#container.status?.lastState?.terminated?.containerID;
    this.absence = id ? "" : "there is no previous container";
    if (!id || id === this.#drained) return;
    if (this.#drained) this.#mark("A later run follows.");
    this.#drained = undefined;
    await this.#drain(true);
    this.#drained = id;
  }

  async #readCurrent() {
    const { state = {}, lastState = {}, restartCount = 0 } = this.#container.status ?? {};
    this.#run ??= restartCount;
    const hasStarted = state.running || state.terminated || lastState.terminated;
    this.absence = hasStarted ? "" : `not started${state.waiting?.reason ? ` (${state.waiting.reason})` : ""}`;
    if (!hasStarted) {
      // All that it will write is new, rather than history.
      this.#tailLines = undefined;
      return;
    }
    if (restartCount > this.#run) return this.#passRestart(restartCount, lastState.terminated);
    if (this.#drained === this.#run && !state.running) return;
    const mustContinue = this.#isAnchored && this.#discontinuities < MAX_DISCONTINUITIES;
    const { isDiscontinuous } = await (state.running ? this.#read({ follow: true }, mustContinue) : this.#drain(false, mustContinue));
    if (isDiscontinuous && mustContinue) this.#discontinuities++;
    else if (!state.running) this.#drained = this.#run;
  }

  // Reads what the old run wrote last, which the node now serves as `previous`.
  async #passRestart(restartCount, end) {
    const restarts = restartCount - this.#run;
    let isComplete = restarts === 1;
    if (!isComplete || this.#drained !== this.#run) {
      const wasAnchored = this.#isAnchored;
      try {
        const { continues } = await this.#drain(true, isComplete && wasAnchored);
        isComplete &&= continues || !wasAnchored;
      } catch (error) {
        // The node has removed that container.
        if (error.status !== 400) throw error;
        isComplete = false;
      }
    }
    const cause = end ? `: ${terminationText(this.#pod, this.#container, end)}` : "";
    this.#mark(`Restarted${restarts > 1 ? ` ${restarts} times` : ""}${cause}.${isComplete ? "" : ` ${GAP}`}`, end?.finishedAt);
    [this.#run, this.#isAnchored, this.#discontinuities, this.#tailLines] = [restartCount, false, 0, undefined];
  }

  // Reads a run that has ended. Returns the outcome of the first request.
  async #drain(previous, mustContinue = false) {
    const first = await this.#read({ previous }, mustContinue);
    if (first.isDiscontinuous && mustContinue) return first;
    for (let requests = 1; requests < MAX_DRAIN_REQUESTS; requests++) {
      const rest = this.#rest;
      await pause(RETRY_MS);
      const { added, isDiscontinuous } = await this.#read({ previous }, first.added > 0 || first.continues);
      // The node now serves a later run in its place.
      if (isDiscontinuous && added === 0) this.#rest = rest;
      if (added > 0 || this.#rest?.raw !== rest?.raw) continue;
      if (rest) this.#add(rest, this.#cursor.resume());
      this.#rest = undefined;
      return first;
    }
    throw RETRY;
  }

  // One request from the cursor on. With `mustContinue`, a response that leaves a gap is discarded.
  async #read({ follow = false, previous = false }, mustContinue) {
    if (this.isClosed) throw RETRY;
    const [since, latest, isNew] = [this.#cursor.since(), this.#cursor.latest, this.#cursor.resume()];
    const start = since ? { sinceTime: since } : this.#tailLines && { tailLines: this.#tailLines };
    const query = new URLSearchParams({ container: this.container, timestamps: true, follow, previous, ...start });
    const [splitter, attempt] = [new LineSplitter(), new AbortController()];
    const outcome = { added: 0, continues: false, isDiscontinuous: false };
    let timer = setTimeout(() => attempt.abort(new Error("the request timed out")), IDLE_TIMEOUT_MS);
    const restartTimer = () => {
      clearTimeout(timer);
      timer = setTimeout(() => attempt.abort(RETRY), IDLE_TIMEOUT_MS);
    };
    [this.#attempt, this.#isFollowing] = [attempt, follow];
    try {
      const chunks = await stream(`${apiPath(PODS, this.#pod.metadata)}/log?${query}`, attempt.signal);
      Object.assign(this, { problem: "", hasResponded: true });
      this.#options.changed();
      restartTimer();
      for await (const chunk of chunks) {
        attempt.signal.throwIfAborted();
        restartTimer();
        for (const line of splitter.push(chunk)) {
          if (latest && !outcome.continues && !outcome.isDiscontinuous) {
            outcome[line.time <= latest ? "continues" : "isDiscontinuous"] = true;
            if (outcome.isDiscontinuous && mustContinue) return outcome;
            if (outcome.isDiscontinuous && this.#isAnchored && !previous) this.#mark(GAP);
            this.#discontinuities = 0;
          }
          this.#isAnchored = true;
          if (this.#add(line, isNew)) outcome.added++;
        }
      }
      // An aborted WebSocket ends like a complete response.
      attempt.signal.throwIfAborted();
      [this.#rest, this.#wasInterrupted] = [splitter.rest(), false];
      return outcome;
    } catch (error) {
      throw attempt.signal.aborted ? attempt.signal.reason : error;
    } finally {
      clearTimeout(timer);
      attempt.abort(RETRY);
      this.#isFollowing = false;
    }
  }

  #add(line, isNew) {
    if (!isNew(line)) return false;
    // An unfinished line is requested again, so this may be its complete form.
    this.#rest = undefined;
    this.#options.add({ ...line, source: this });
    return true;
  }

  // A line of the console's own, after all that has been read.
  #mark(text, notBefore) {
    const time = latestOf(NO_TIME, this.#cursor.latest, parseTime(notBefore ?? ""));
    this.#options.add({ time, raw: `— ${text}`, omitted: 0, source: this, isMarker: true });
  }
}
