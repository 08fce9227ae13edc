// Shows the rows of a terminal that runs on the server, and sends keys to it.

import { parse } from "./console.js";
import { byId, element, isAtEnd, styled } from "./styled.js";

/** @typedef {import("./styled.js").Run[]} Row */
/** @typedef {{height: number, rows: [number, Row][], history: Row[], modes: [arrows: boolean, paste: boolean]}} Frame */

/** Maximum number of rows above the screen, as in `emulator.rs`. */
const HISTORY_MAX = 1000;
/** Maximum size of a message in bytes, as in `terminal.rs`. */
const MESSAGE_MAX = 256 << 10;
const RETRY_MS = 2000;
/** After the end of its process, the page looks this many times for the end of its task, and for the next task. */
const LOOKS_MAX = 30;
const ESC = "\x1b";
/** @type {Record<string, string>} */
const PLAIN_KEYS = { Enter: "\r", Backspace: "\x7f", Tab: "\t", Escape: ESC };
/** @type {Record<string, string>} The last character of the key's sequence. */
const LETTER_KEYS = { ArrowUp: "A", ArrowDown: "B", ArrowRight: "C", ArrowLeft: "D", Home: "H", End: "F", F1: "P", F2: "Q", F3: "R", F4: "S" };
/** @type {Record<string, number>} The number in the key's sequence. F11 and F12 stay with the browser. */
const NUMBER_KEYS = { Insert: 2, Delete: 3, PageUp: 5, PageDown: 6, F5: 15, F6: 17, F7: 18, F8: 19, F9: 20, F10: 21 };

const box = byId("terminal", HTMLElement);
const history = byId("terminal-history", HTMLElement);
const screen = byId("terminal-screen", HTMLElement);
const keys = byId("terminal-keys", HTMLTextAreaElement);
const ruler = byId("terminal-ruler", HTMLElement);
const state = byId("terminal-state", HTMLElement);
const again = byId("terminal-again", HTMLFormElement);
const command = byId("terminal-command", HTMLInputElement);
const container = box.dataset.container ?? "";
/** The name under which this tab keeps the ID of its session over a reload. */
const stored = `terminal ${box.dataset.socket} ${container}`;

/** @type {WebSocket | undefined} */
let socket;
let modes = [false, false];

/** @param {"drawn" | {keys: string} | {size: number[]}} message */
function send(message) {
  const text = JSON.stringify(message);
  if (new Blob([text]).size > MESSAGE_MAX) state.textContent = "Nothing was pasted: the text has more than 256 KiB. Use rswarm cp.";
  else if (socket?.readyState === WebSocket.OPEN) socket.send(text);
}

/** @param {string} text */
function type(text) {
  send({ keys: text.toWellFormed() });
  box.scrollTop = box.scrollHeight;
}

/** Returns the numbers of rows and columns that fit into the box. */
function size() {
  const cell = ruler.getBoundingClientRect();
  return [Math.floor(box.clientHeight / cell.height), Math.floor((screen.clientWidth * ruler.textContent.length) / cell.width)];
}

/** @param {Frame} frame */
function draw(frame) {
  const wasAtEnd = isAtEnd(box);
  modes = frame.modes;
  history.append(...frame.history.map((row) => element("div", "", ...styled(row))));
  for (let count = history.childElementCount; count > HISTORY_MAX; count--) history.firstChild?.remove();
  while (screen.childElementCount < frame.height) screen.append(element("div", ""));
  while (screen.childElementCount > frame.height) screen.lastChild?.remove();
  for (const [number, row] of frame.rows) screen.children[number]?.replaceChildren(...styled(row));
  if (wasAtEnd) box.scrollTop = box.scrollHeight;
  requestAnimationFrame(() => send("drawn"));
}

let looks = 0;
let nextLook = 0;

/** Renews the state of the task above the screen, which keeps its last rows. */
async function renewHead() {
  const text = await fetch(location.href).then((answer) => answer.text(), () => "");
  const head = parse(text).getElementById("terminal-head");
  if (head && !head.isEqualNode(byId("terminal-head", HTMLElement))) byId("terminal-head", HTMLElement).replaceWith(head);
  clearTimeout(nextLook);
  if (!socket && !document.getElementById("successor") && ++looks < LOOKS_MAX) nextLook = setTimeout(renewHead, RETRY_MS);
}

/** @param {string} reason */
function end(reason) {
  socket = undefined;
  sessionStorage.removeItem(stored);
  state.textContent = reason;
  again.hidden = false;
  looks = 0;
  void renewHead();
}

function connect(isRetry = false) {
  const [rows, columns] = size();
  const session = sessionStorage.getItem(stored) ?? "";
  const query = new URLSearchParams({ rows: `${rows}`, columns: `${columns}`, session, is_retry: `${isRetry}`, container, command: command.value });
  const opened = new WebSocket(`${location.origin.replace("http", "ws")}${box.dataset.socket}?${query}`);
  socket = opened;
  again.hidden = true;
  opened.onmessage = (event) => {
    /** @type {{session?: string, frame?: Frame, end?: string}} */
    const message = JSON.parse(event.data);
    if (message.frame) draw(message.frame);
    if (message.end) end(message.end);
    if (message.session) {
      sessionStorage.setItem(stored, message.session);
      history.replaceChildren();
      state.textContent = "Connected";
      send({ size: size() });
    }
  };
  opened.onclose = () => {
    if (socket !== opened) return;
    if (!sessionStorage.getItem(stored)) return end("The console did not open a terminal. Reload the page.");
    state.textContent = "The connection is lost. Connecting again…";
    setTimeout(() => connect(true), RETRY_MS);
  };
}

/**
 * Returns what a terminal sends for a key; nothing if the key is text, or belongs to the browser.
 * @param {KeyboardEvent} event
 */
function sequence(event) {
  const { key, shiftKey, altKey, ctrlKey } = event;
  if (event.isComposing || event.metaKey || event.getModifierState("AltGraph")) return undefined;
  if (shiftKey && ["Tab", "Insert", "PageUp", "PageDown"].includes(key)) return undefined;
  const modifiers = 1 + Number(shiftKey) + 2 * Number(altKey) + 4 * Number(ctrlKey);
  const [letter, number, plain] = [LETTER_KEYS[key], NUMBER_KEYS[key], PLAIN_KEYS[key]];
  if (letter && modifiers > 1) return `${ESC}[1;${modifiers}${letter}`;
  if (letter) return `${ESC}${modes[0] || key.startsWith("F") ? "O" : "["}${letter}`;
  if (number) return `${ESC}[${number}${modifiers > 1 ? `;${modifiers}` : ""}~`;
  const prefix = altKey ? ESC : "";
  if (plain) return prefix + plain;
  if (ctrlKey && /^[a-z @[\\\]^_]$/i.test(key)) {
    const isClipboard = /v/i.test(key) || (/c/i.test(key) && (shiftKey || hasSelection()));
    return isClipboard ? undefined : prefix + String.fromCharCode(key.charCodeAt(0) & 31);
  }
  return altKey && !ctrlKey && /^[a-z0-9.]$/i.test(key) && !navigator.userAgent.includes("Mac") ? ESC + key : undefined;
}

function hasSelection() {
  return getSelection()?.isCollapsed === false;
}

/** Sends the text that keys or an input method have made. */
function flush() {
  if (keys.value) type(keys.value.replaceAll("\n", "\r"));
  keys.value = "";
}

for (const target of [box, keys]) {
  target.addEventListener("keydown", (/** @type {Event} */ event) => {
    if (!(event instanceof KeyboardEvent)) return;
    const text = sequence(event);
    // After a selection with the mouse, the next character goes to the terminal again.
    if (text !== undefined || (event.key.length === 1 && !event.ctrlKey && !event.metaKey)) keys.focus();
    if (text === undefined) return;
    event.preventDefault();
    event.stopPropagation();
    type(text);
  });
  target.addEventListener("paste", (/** @type {Event} */ event) => {
    if (!(event instanceof ClipboardEvent)) return;
    event.preventDefault();
    // With an escape character, pasted text could end its own marks and run as a command.
    const text = (event.clipboardData?.getData("text") ?? "").replace(/\r?\n/g, "\r").replace(/[^\P{Cc}\r\t]/gu, "");
    type(modes[1] ? `${ESC}[200~${text}${ESC}[201~` : text);
  });
}
keys.addEventListener("input", (event) => event instanceof InputEvent && event.isComposing ? undefined : flush());
keys.addEventListener("compositionend", flush);
box.addEventListener("click", () => hasSelection() || keys.focus());
for (const button of document.querySelectorAll("button[data-key]")) {
  button.addEventListener("click", () => {
    const [key = "", control] = (button.getAttribute("data-key") ?? "").split(" ");
    type(sequence(new KeyboardEvent("keydown", { key, ctrlKey: control !== undefined })) ?? "");
    keys.focus();
  });
}
again.addEventListener("submit", (event) => {
  event.preventDefault();
  connect();
  keys.focus();
});
new ResizeObserver(() => send({ size: size() })).observe(box);
connect();
keys.focus();
