// A shell in a container: `exec` with a TTY, over Kubernetes' WebSocket channels.
// The first byte of each message is its channel.

import { openChannels, request } from "./api.js";
import { h } from "./dom.js";
import { PODS, apiPath } from "./kinds.js";
import { loadXterm } from "./libraries.js";

const [STDIN, STDOUT, STATUS, RESIZE] = [0, 1, 3, 4];
const COMMAND = ["sh", "-c", "export TERM=xterm-256color; command -v bash >/dev/null && exec bash; exec sh"];
// Browsers cannot send pings, and load balancers close idle connections.
const KEEPALIVE_MS = 20_000;
const MAX_PENDING_BYTES = 4 << 20;
const SCROLLBACK_LINES = 5_000;

function execPath(pod, container) {
  const query = new URLSearchParams([...Object.entries({ container, stdin: true, stdout: true, tty: true }), ...COMMAND.map((word) => ["command", word])]);
  return `${apiPath(PODS, pod.metadata)}/exec?${query}`;
}

// A WebSocket cannot be paused, so the oldest output is dropped when the terminal falls behind.
function boundedWriter(terminal) {
  const pending = [];
  let [bytes, isWriting] = [0, false];
  function flush() {
    const chunks = pending.splice(0);
    [bytes, isWriting] = [0, chunks.length > 0];
    chunks.forEach((chunk, index) => terminal.write(chunk, index === chunks.length - 1 ? flush : undefined));
  }
  return (chunk) => {
    pending.push(chunk);
    bytes += chunk.length;
    while (bytes > MAX_PENDING_BYTES && pending.length > 1) bytes -= pending.shift().length;
    if (!isWriting) flush();
  };
}

// Browsers hide why a handshake failed. Without the upgrade, the master makes the same checks and runs nothing.
async function refusal(path) {
  const message = await request(path).then(() => "", (error) => error.message);
  return `Cannot connect: ${!message || message === "Upgrade request required" ? "the WebSocket handshake failed" : message}`;
}

function outcome({ status, message, details }) {
  const code = status === "Success" ? 0 : details?.causes?.find((cause) => cause.reason === "ExitCode")?.message;
  return code === undefined ? `The shell failed: ${message}` : `The shell exited with code ${code}.`;
}

// Connects a terminal to a new process, until `signal` aborts. Resolves to how it ended.
function run(terminal, path, signal, opened) {
  const socket = openChannels(path);
  const write = boundedWriter(terminal);
  const send = (channel, bytes) => {
    const message = new Uint8Array(bytes.length + 1);
    message[0] = channel;
    message.set(bytes, 1);
    if (socket.readyState === WebSocket.OPEN) socket.send(message);
  };
  const encoder = new TextEncoder();
  const sendSize = () => send(RESIZE, encoder.encode(JSON.stringify({ Width: terminal.cols, Height: terminal.rows })));
  terminal.onData((text) => send(STDIN, encoder.encode(text)));
  terminal.onBinary((text) => send(STDIN, Uint8Array.from(text, (byte) => byte.charCodeAt(0))));
  terminal.onResize(sendSize);
  return new Promise((resolve) => {
    let keepalive;
    let end;
    signal.addEventListener("abort", () => {
      socket.close();
      resolve(end = "Closed.");
    });
    socket.onopen = () => {
      end = "The connection was lost.";
      keepalive = setInterval(sendSize, KEEPALIVE_MS);
      sendSize();
      opened();
    };
    socket.onmessage = ({ data }) => {
      const message = new Uint8Array(data);
      if (message[0] === STDOUT) write(message.subarray(1));
      else if (message[0] === STATUS) end = outcome(JSON.parse(new TextDecoder().decode(message.subarray(1))));
    };
    socket.onclose = () => {
      clearInterval(keepalive);
      resolve(end ?? refusal(path));
    };
  });
}

// A shell needs Tab for itself, so Tab moves the focus only right after Escape, or once the shell has ended.
function allowLeaving(terminal, hasEnded) {
  let previous;
  terminal.attachCustomKeyEventHandler(({ type, key }) => {
    if (type !== "keydown" || key === "Shift") return true;
    const leaves = key === "Tab" && (previous === "Escape" || hasEnded());
    previous = key;
    return !leaves;
  });
}

// The terminal stays after its shell has ended, so that the output can be read.
export function shellPanel(pod, containers) {
  const choice = h("select", { "aria-label": "Container for the shell" }, containers.map(({ name }) => h("option", { value: name }, name)));
  const toggle = h("button", { type: "button", id: "shell-toggle", onclick: () => (session ? session.abort() : open()) }, "Open shell");
  const status = h("span", { id: "shell-status", role: "status" });
  const hint = h("span", { class: "faint", hidden: true }, "To leave the terminal, press Escape, then Tab.");
  const screen = h("div", { id: "terminal", hidden: true });
  let session;
  let terminal;
  let fit;
  const observer = new ResizeObserver(() => fit?.fit());
  observer.observe(screen);

  function setSession(next, text) {
    session = next;
    choice.disabled = Boolean(next);
    toggle.textContent = next ? "Close shell" : "Open shell";
    status.textContent = text;
    hint.hidden = !next;
    screen.toggleAttribute("data-unsaved", Boolean(next));
  }
  async function connect(signal) {
    const { Terminal, FitAddon } = await loadXterm();
    if (signal.aborted) return "Closed.";
    terminal?.dispose();
    terminal = new Terminal({ fontFamily: "ui-monospace, 'DejaVu Sans Mono', monospace", fontSize: 13, scrollback: SCROLLBACK_LINES, theme: { background: "#0d1217" } });
    allowLeaving(terminal, () => !session);
    fit = new FitAddon();
    terminal.loadAddon(fit);
    screen.hidden = false;
    terminal.open(screen);
    fit.fit();
    return run(terminal, execPath(pod, choice.value), signal, () => {
      status.textContent = "Connected.";
      terminal.focus();
    });
  }
  async function open() {
    setSession(new AbortController(), "Connecting…");
    setSession(undefined, await connect(session.signal).catch((error) => `Cannot connect: ${error.message}`));
  }
  function close() {
    session?.abort();
    observer.disconnect();
    terminal?.dispose();
  }
  return Object.assign(h("div", null, h("div", { class: "filter" }, h("label", null, "Container ", choice), toggle, status, hint), screen), { close });
}
