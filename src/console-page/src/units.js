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
