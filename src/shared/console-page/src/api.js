// Requests to the API, directly or through `barque console`.

const TIMEOUT_MS = 30_000;
const REASONS = { 403: "access is forbidden", 404: "it does not exist" };

// `barque console` marks the page that it serves.
export const isLocal = "local" in document.body.dataset;

let token = "";
let onExpired = () => {};
let onPermission = () => {};
const permissions = new Map();

export function logIn(text, expired, permissionKnown) {
  token = text;
  onExpired = expired;
  onPermission = permissionKnown;
  permissions.clear();
}

export function logOut() {
  token = "";
}

export class ApiError extends Error {
  // `details` are those of the API's Status.
  constructor(status, message, details) {
    super(message);
    this.status = status;
    this.details = details;
  }
}

export const pause = (ms) => new Promise((done) => setTimeout(done, ms));

async function checked(response) {
  if (response.ok) return response;
  if (response.status === 401) onExpired();
  // Not every error is a Status in JSON.
  const status = await response.json().catch(() => null);
  throw new ApiError(response.status, status?.message || REASONS[response.status] || `HTTP ${response.status}`, status?.details);
}

// Resolves to a successful Response whose body is still to be read.
// `barque console` drops the `headers` that src/commands/client/src/console, upstream.rs does not name.
export async function request(path, { method = "GET", body, type = "application/json", accept = "application/json, */*;q=0.5", headers: extra, signal } = {}) {
  const headers = { ...extra, Authorization: `Bearer ${token}`, Accept: accept };
  if (body !== undefined) headers["Content-Type"] = type;
  return checked(await fetch(path, {
    method,
    headers,
    signal: signal || AbortSignal.timeout(TIMEOUT_MS),
    body: typeof body === "object" ? JSON.stringify(body) : body,
    // Neither cookies nor a client certificate: the token alone identifies the user.
    credentials: "omit",
    cache: "no-store",
  }));
}

export const json = async (path, options) => (await request(path, options)).json();

// The header Warning is a list of `299 - "text"`.
export const warningsOf = (response) =>
  [...(response.headers.get("warning") || "").matchAll(/"((?:[^"\\]|\\.)*)"/g)].map(([, text]) => text.replace(/\\(.)/g, "$1"));

// Without `managedFields`, as `kubectl get -o yaml` does. An update that omits them keeps them.
export const yamlOf = async (response) =>
  (await response.text()).replace(/^metadata:\n(?:(?: .*)?\n)*/m, (metadata) => metadata.replace(/^ {2}managedFields:\n(?: {2}[- ].*\n)*/m, ""));

// A WebSocket for `exec`. It can have no headers, so the token is offered as a subprotocol.
export function openChannels(path) {
  const base64url = btoa(token).replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
  const credential = isLocal ? token : `base64url.bearer.authorization.k8s.io.${base64url}`;
  const socket = new WebSocket(`${location.origin.replace(/^http/, "ws")}${path}`, ["v5.channel.k8s.io", "v4.channel.k8s.io", credential]);
  socket.binaryType = "arraybuffer";
  return socket;
}

// The protocol is described in src/commands/client/src/console, stream.rs.
function overWebSocket(path, signal) {
  return new Promise((resolve, reject) => {
    signal.throwIfAborted();
    const socket = new WebSocket(`ws://${location.host}${path}`, token);
    socket.binaryType = "arraybuffer";
    signal.addEventListener("abort", () => socket.close(), { once: true });
    let writer;
    const body = new ReadableStream({ start(controller) { writer = controller; } });
    socket.onmessage = ({ data }) => {
      if (typeof data === "string") resolve(new Response(body, { status: Number(data) }));
      else writer.enqueue(new Uint8Array(data));
    };
    socket.onclose = ({ code }) => {
      const error = new Error("connection lost");
      reject(error);
      // 1006: there was no close frame.
      if (code === 1006) writer.error(error);
      else writer.close();
    };
  });
}

async function* chunks(response) {
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  for (let next = await reader.read(); !next.done; next = await reader.read()) yield next.value;
}

// Opens a long response; resolves to an iterator over its text.
export async function stream(path, signal) {
  return chunks(await (isLocal ? overWebSocket(path, signal).then(checked) : request(path, { signal })));
}

// Whether the API lets the user do something; false until that is known.
function isAllowed(spec) {
  const key = JSON.stringify(spec);
  if (!permissions.has(key)) {
    permissions.set(key, false);
    const body = { apiVersion: "authorization.k8s.io/v1", kind: "SelfSubjectAccessReview", spec };
    json("/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", { method: "POST", body }).then((review) => {
      permissions.set(key, review.status.allowed === true);
      onPermission();
    }, () => permissions.delete(key));
  }
  return permissions.get(key);
}

export const may = (verb, { group, plural }, { namespace, name } = {}, subresource = "") =>
  isAllowed({ resourceAttributes: { verb, group, resource: plural, subresource, namespace, name } });

export const mayCall = (verb, path) => isAllowed({ nonResourceAttributes: { verb, path } });
