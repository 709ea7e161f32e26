// Quantities and times in readable units.

const SUFFIXES = {
  n: 1e-9, u: 1e-6, m: 1e-3, "": 1, k: 1e3, M: 1e6, G: 1e9, T: 1e12, P: 1e15, E: 1e18,
  Ki: 2 ** 10, Mi: 2 ** 20, Gi: 2 ** 30, Ti: 2 ** 40, Pi: 2 ** 50, Ei: 2 ** 60,
};

export const UNKNOWN = "–";

// A Kubernetes quantity as a number; NaN if there is none.
export function quantity(text) {
  const [, number, suffix] = /^([+-]?[\d.]+(?:[eE][+-]?\d+)?)([a-zA-Z]*)$/.exec(text) || [];
  return Number(number) * SUFFIXES[suffix];
}

const rounded = (value) => Number(value.toFixed(value < 10 ? 1 : 0));

export function bytes(count) {
  if (!Number.isFinite(count)) return UNKNOWN;
  const power = Math.min(6, Math.floor(Math.log2(Math.max(count, 1)) / 10));
  return `${rounded(count / 1024 ** power)} ${["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"][power]}`;
}

export function cores(count) {
  if (!Number.isFinite(count)) return UNKNOWN;
  const shown = Number(count.toFixed(count < 0.1 ? 3 : 2));
  return `${shown} ${shown === 1 ? "core" : "cores"}`;
}

export function duration(ms) {
  if (ms < 2_000) return `${Math.round(ms)} ms`;
  return ms < 120_000 ? `${rounded(ms / 1_000)} s` : `${rounded(ms / 60_000)} min`;
}

// To the second for short times: "3 min 30 s", "12 min", "5 h 2 min".
export function elapsed(ms) {
  if (!Number.isFinite(ms)) return UNKNOWN;
  const seconds = Math.max(0, Math.floor(ms / 1_000));
  const [minutes, hours] = [Math.floor(seconds / 60), Math.floor(seconds / 3_600)];
  const rest = (count, unit) => (count ? ` ${count} ${unit}` : "");
  if (hours >= 48) return `${Math.floor(hours / 24)} days`;
  if (hours) return `${hours} h${rest(minutes % 60, "min")}`;
  return minutes ? `${minutes} min${rest(minutes < 10 && seconds % 60, "s")}` : `${seconds} s`;
}

const DATE_TIME = new Intl.DateTimeFormat(undefined, { weekday: "short", month: "short", day: "numeric", hour: "2-digit", minute: "2-digit", second: "2-digit" });

// In the browser's time zone.
export function dateTime(time) {
  const date = new Date(time);
  return Number.isNaN(date.getTime()) ? UNKNOWN : DATE_TIME.format(date);
}

const MINUTES = new Intl.DateTimeFormat(undefined, { hour: "2-digit", minute: "2-digit", hourCycle: "h23" });
const SECONDS = new Intl.DateTimeFormat(undefined, { hour: "2-digit", minute: "2-digit", second: "2-digit", hourCycle: "h23" });

// The time of day, in the browser's time zone.
export const clockTime = (time, { hasSeconds = false } = {}) => (hasSeconds ? SECONDS : MINUTES).format(time);

// How long ago, as kubectl says it.
export function age(time) {
  const seconds = Math.max(0, Math.floor((Date.now() - new Date(time).getTime()) / 1000));
  if (Number.isNaN(seconds)) return "";
  if (seconds < 120) return `${seconds}s`;
  const minutes = Math.floor(seconds / 60);
  if (minutes < 120) return `${minutes}m`;
  const hours = Math.floor(minutes / 60);
  return hours < 48 ? `${hours}h` : `${Math.floor(hours / 24)}d`;
}
