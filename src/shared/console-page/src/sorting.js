// The order of a table's column. Cells are mostly text, ours or kubectl's, so their values are read back from it.

import { UNKNOWN, quantity } from "./units.js";

const SECONDS = { ms: 0.001, s: 1, m: 60, min: 60, h: 3_600, d: 86_400, days: 86_400, y: 31_536_000 };
const TIME_PART = /(\d+(?:\.\d+)?) ?(ms|min|days|[smhdy])/g;
const TIME = new RegExp(`^(?:${TIME_PART.source} ?)+(?=$|[ ,])`);
const NO_VALUE = new RegExp(`^(?:$|${UNKNOWN}|\\?|unknown$|not measured$|<(?:none|unknown|unset|invalid)>)`);
const COLLATOR = new Intl.Collator(undefined, { numeric: true });

// "90s", "2d3h", "3 min 30 s", "5m ago".
function seconds(text) {
  const [time] = TIME.exec(text) || [];
  return time ? [...time.matchAll(TIME_PART)].reduce((sum, [, count, unit]) => sum + count * SECONDS[unit], 0) : NaN;
}

// "3/5 ready". Nothing is missing from 0/0.
function ratio(text) {
  const [, part, whole] = /^(\d+)\/(\d+)(?=$|[ ,])/.exec(text) || [];
  return Number(whole) === 0 ? 1 : part / whole;
}

// "7", "3 (5m ago)", "0.5 cores of 2 cores", "1.5 GiB", "10Gi", "250m", "80%".
function amount(text) {
  const [, number, binary, suffix] = /^(-?\d+(?:\.\d+)?)(?: ([KMGTPE]i)B|([a-zA-Z]{1,2})|%)?(?=$|[ ,])/.exec(text) || [];
  return quantity(`${number}${binary || suffix || ""}`);
}

// The whole column is read one way, since "5m" is minutes among ages and a fraction among CPU quantities.
function numbersOf(values) {
  const readings = [seconds, ratio, amount].map((read) => values.map((value) => (typeof value === "number" ? value : read(value))));
  const understood = (numbers) => numbers.filter((number) => !Number.isNaN(number)).length;
  return readings.reduce((best, numbers) => (understood(numbers) > understood(best) ? numbers : best));
}

// The indexes of `values` (numbers or text) in order; `direction` is 1 or -1. In either direction, numbers
// come before text and unknown values last, and equal values keep their order.
export function sortedIndexes(values, direction) {
  const numbers = numbersOf(values);
  const [numeric, textual, unknown] = [[], [], []];
  values.forEach((value, index) => {
    if (!Number.isNaN(numbers[index])) numeric.push(index);
    else (typeof value === "number" || NO_VALUE.test(value) ? unknown : textual).push(index);
  });
  numeric.sort((a, b) => direction * (numbers[a] - numbers[b]));
  textual.sort((a, b) => direction * COLLATOR.compare(values[a], values[b]));
  return [...numeric, ...textual, ...unknown];
}
