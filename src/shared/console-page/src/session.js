// What survives a reload: the namespace, and the key of `barque console`, which is
// worthless once that command ends. A cluster token is never stored.

import { isLocal } from "./api.js";

export const savedKey = () => (isLocal ? localStorage.getItem("key") : null);
export const forgetKey = () => localStorage.removeItem("key");
export const savedNamespace = () => new URLSearchParams(location.search).get("namespace") || "";

export function saveNamespace(namespace, hash = location.hash) {
  history.replaceState(null, "", location.pathname + (namespace ? `?${new URLSearchParams({ namespace })}` : "") + hash);
}

// Moves a login link's key out of the address bar; false if the address is no login link.
export function acceptLink() {
  if (!isLocal || !location.hash.startsWith("#key=")) return false;
  const link = new URLSearchParams(location.hash.slice(1));
  localStorage.setItem("key", link.get("key"));
  saveNamespace(link.get("namespace"), "#/");
  return true;
}
