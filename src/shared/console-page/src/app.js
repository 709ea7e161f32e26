// The page's frame: logging in and out, the header, and redrawing.

import { taskList } from "./actions.js";
import { isLocal, json, logIn, logOut } from "./api.js";
import { forgetOrders, h, sync } from "./dom.js";
import { NAMESPACES } from "./kinds.js";
import { notice } from "./parts.js";
import { Search } from "./search.js";
import { acceptLink, forgetKey, saveNamespace, savedKey, savedNamespace } from "./session.js";
import { State } from "./state.js";
import { view } from "./views.js";

const DRAW_PAUSE_MS = 100;
const USER_PERIOD_MS = 300_000;
const OTHER_NAMESPACE = "…";

const element = (id) => document.getElementById(id);
const show = (id, ...content) => sync(element(id), h("div", null, content).childNodes, state?.kept);

let state = null;
let isDrawPending = false;
const search = new Search(openHit);

// Draws once for all changes that come together.
function draw() {
  if (isDrawPending) return;
  isDrawPending = true;
  setTimeout(() => {
    isDrawPending = false;
    if (state) render();
  }, DRAW_PAUSE_MS);
}

async function userName() {
  const body = { apiVersion: "authentication.k8s.io/v1", kind: "SelfSubjectReview" };
  return (await json("/apis/authentication.k8s.io/v1/selfsubjectreviews", { method: "POST", body })).status.userInfo.username;
}

function showProblem(problem) {
  document.body.classList.toggle("stale", Boolean(problem));
  document.title = problem ? `${problem[0]} – Barque` : "Barque";
  show("banner", problem && [h("b", null, `${problem[0]}. `), problem[1]]);
  show("live", problem ? "stale" : "live");
}

function showNamespaces() {
  const namespaces = state.watch(NAMESPACES);
  const names = [...new Set(["", state.namespace, ...namespaces.list().map((object) => object.metadata.name)])].sort();
  if (namespaces.refused) names.push(OTHER_NAMESPACE);
  show("namespace", names.map((name) => h("option", { value: name }, name || "All namespaces")));
  if (element("namespace").value !== state.namespace) element("namespace").value = state.namespace;
}

function selectNamespace(namespace) {
  state.selectNamespace(namespace);
  saveNamespace(namespace);
  search.reset(state);
}

// Views watch the selected namespace only.
function openHit(address, namespace) {
  if (namespace && state.namespace && namespace !== state.namespace) selectNamespace(namespace);
  location.hash = address;
}

function markTab(section) {
  for (const link of element("tabs").children) {
    const isCurrent = link.getAttribute("href") === `#/${section}`;
    // On a phone the tabs scroll.
    if (isCurrent && !link.ariaCurrent) element("tabs").scrollLeft = link.offsetLeft - (element("tabs").clientWidth - link.offsetWidth) / 2;
    link.ariaCurrent = isCurrent ? "page" : null;
  }
}

function render() {
  const path = location.hash.replace(/^#\/?/, "").split("/");
  const problem = state.problem();
  state.isStale = Boolean(problem);
  showProblem(problem);
  showNamespaces();
  show("user", state.poll("user", userName, USER_PERIOD_MS).value);
  show("tasks", taskList(state));
  markTab(path[0]);
  try {
    show("main", view(state, path.map(decodeURIComponent)));
  } catch (error) {
    // The previous drawing must not pass for the present.
    show("main", notice(`This page cannot be shown: ${error.message}`));
    console.error(error);
  }
  state.sweep();
}

function replaceState(next) {
  state?.close();
  state = next;
  search.reset(next);
  element("tabs").hidden = element("session").hidden = !next;
  // An editor stays, or an expired token would cost the user's text.
  document.querySelector("dialog:not(.editor)")?.close();
  showProblem(null);
  show("tasks");
  show("main");
}

function enter(token) {
  const refusal = isLocal ? "The session has ended." : "This token is not accepted.";
  logIn(token, () => state && leave(refusal), draw);
  replaceState(new State(savedNamespace(), draw));
  draw();
}

function leave(message = "") {
  logOut();
  replaceState(null);
  const main = element("main");
  main.append(element(isLocal ? "local-login" : "login").content.cloneNode(true));
  main.querySelector(".error").textContent = message;
  element("token")?.focus();
  main.querySelector("form")?.addEventListener("submit", (event) => {
    event.preventDefault();
    const token = element("token").value.trim();
    if (/^[ -~]+$/.test(token)) enter(token);
    else leave("This is not a token.");
  });
}

element("logout").addEventListener("click", () => {
  forgetKey();
  leave();
});
element("namespace").addEventListener("change", ({ target }) => {
  selectNamespace(target.value === OTHER_NAMESPACE ? (window.prompt("Namespace") || "").trim() : target.value);
});
// Following the link would change the hash, which is the route.
element("skip").addEventListener("click", (event) => {
  event.preventDefault();
  element("main").focus({ preventScroll: true });
});
window.addEventListener("hashchange", () => {
  if (acceptLink()) enter(savedKey());
  if (!state) return;
  saveNamespace(state.namespace);
  Object.assign(state, { filter: "", until: "", entryKind: "", revealed: false });
  forgetOrders();
  show("main");
  window.scrollTo(0, 0);
  element("main").focus({ preventScroll: true });
  render();
});
window.addEventListener("beforeunload", (event) => {
  if (state?.tasks.some((task) => task.running) || document.querySelector("[data-unsaved]")) event.preventDefault();
});

acceptLink();
if (savedKey()) enter(savedKey());
else leave();
