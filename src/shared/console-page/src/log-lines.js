// Splitting a log into lines, resuming it, and merging several by time. No I/O and no DOM.
//
// A time is RFC 3339 in UTC with nine decimals, so times compare as strings and lose no precision.

export const NO_TIME = "1970-01-01T00:00:00.000000000Z";
export const MAX_LINES = 100_000;
const MAX_CHARACTERS = 30_000_000;
const MAX_LINE_CHARACTERS = 32_768;
// Docker stamps stdout and stderr separately, so a log is only roughly in order.
const MAX_DISORDER_MS = 1_000;
const REMEMBERED_LINES = 5_000;

const STAMP = /^(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d)(?:\.(\d{1,9}))?Z(?: |$)/;

const timeOf = ([, seconds, fraction = ""]) => `${seconds}.${fraction.padEnd(9, "0")}Z`;
export const parseTime = (text = "") => (STAMP.test(text) ? timeOf(STAMP.exec(text)) : NO_TIME);
export const toDate = (time) => new Date(`${time.slice(0, 23)}Z`);
export const latestOf = (...times) => times.reduce((a, b) => (a > b ? a : b));

// Turns the chunks of one response into lines of `time`, `raw` text and `omitted` characters.
export class LineSplitter {
  #start = "";
  #omitted = 0;
  #time = NO_TIME;

  push(chunk) {
    const lines = [];
    for (const [index, piece] of chunk.split("\n").entries()) {
      if (index > 0) {
        lines.push(this.#line());
        [this.#start, this.#omitted] = ["", 0];
      }
      const kept = piece.slice(0, MAX_LINE_CHARACTERS - this.#start.length);
      this.#start += kept;
      this.#omitted += piece.length - kept.length;
    }
    return lines;
  }

  // The text after the last newline: the log's last line, or one that was cut off.
  rest() {
    return this.#start ? this.#line() : undefined;
  }

  #line() {
    const stamp = STAMP.exec(this.#start);
    // If stderr interrupts a long line of stdout, the remainder has no stamp.
    if (stamp) this.#time = timeOf(stamp);
    return { time: this.#time, raw: this.#start.slice(stamp?.[0].length), omitted: this.#omitted };
  }
}

// FNV-1a.
function hash(text) {
  let sum = 0x811c9dc5;
  for (let index = 0; index < text.length; index++) sum = Math.imul(sum ^ text.charCodeAt(index), 0x01000193);
  return sum;
}

// How far a container's log has been read. A time alone cannot say that: lines may share
// one, or be out of order. So a request reaches back, and known lines are counted off.
export class Cursor {
  latest = "";
  #earliest = "";
  #recent = [];
  // The latest time among the lines that have left `#recent`.
  #forgotten = "";

  // The `sinceTime` that continues the log; empty before its first line.
  since() {
    if (!this.latest) return "";
    return latestOf(parseTime(new Date(toDate(this.latest) - MAX_DISORDER_MS).toISOString()), this.#earliest, this.#forgotten);
  }

  // For one response: a function that tells whether a line is new, and records it if so.
  resume() {
    const [forgotten, known] = [this.#forgotten, new Map()];
    for (const { time, sum } of this.#recent) known.set(time + sum, (known.get(time + sum) ?? 0) + 1);
    const knownUntil = this.latest;
    return ({ time, raw }) => {
      if (time <= forgotten) return false;
      const sum = hash(raw);
      const count = time <= knownUntil && known.get(time + sum);
      if (count) known.set(time + sum, count - 1);
      else this.#record(time, sum);
      return !count;
    };
  }

  #record(time, sum) {
    this.#earliest ||= time;
    if (time > this.latest) this.latest = time;
    if (this.#recent.push({ time, sum }) < 2 * REMEMBERED_LINES) return;
    this.#forgotten = latestOf(this.#forgotten, ...this.#recent.splice(0, REMEMBERED_LINES).map((line) => line.time));
  }
}

const compare = (a, b) => (a.time === b.time ? a.serial - b.serial : a.time < b.time ? -1 : 1);

// Where a line is, or would be, among sorted lines.
export function indexOf(lines, line) {
  let [low, high] = [0, lines.length];
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (compare(lines[middle], line) < 0) low = middle + 1;
    else high = middle;
  }
  return low;
}

// The newest lines of all containers, by time and then by arrival.
export class LineBuffer {
  dropped = 0;
  #lines = [];
  #pending = [];
  #characters = 0;
  #serial = 0;

  add(line) {
    line.serial = this.#serial++;
    this.#pending.push(line);
    this.#characters += line.raw.length;
    // A hidden tab draws nothing, so nobody calls `lines`.
    if (this.#pending.length > MAX_LINES / 5 || this.#characters > MAX_CHARACTERS * 1.2) this.#merge();
  }

  lines() {
    if (this.#pending.length > 0) this.#merge();
    return this.#lines;
  }

  #merge() {
    const added = this.#pending.splice(0).sort(compare);
    const later = this.#lines.splice(indexOf(this.#lines, added[0]));
    // Two sorted runs, which `sort` merges in linear time.
    for (const line of later.concat(added).sort(compare)) this.#lines.push(line);
    let excess = 0;
    while (this.#lines.length - excess > MAX_LINES || this.#characters > MAX_CHARACTERS) this.#characters -= this.#lines[excess++].raw.length;
    this.#lines.splice(0, excess);
    this.dropped += excess;
  }
}
