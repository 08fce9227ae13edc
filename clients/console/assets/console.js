// The script of every page: it keeps live parts up to date, and serves the keyboard. Pages can be read without it.

import { timeText, writeTimes } from "./times.js";

/** The first and the longest wait before a lost stream is opened again, in milliseconds. */
const RETRY_FIRST = 500;
const RETRY_MAX = 5000;
/** A stream that is silent for this many milliseconds is lost. The server sends a sign of life every 10 seconds. */
const SILENCE_MAX = 25000;
/** The wait after a key in a search field before the list is asked for, in milliseconds. */
const TYPING_PAUSE = 120;
/** A chart names the deploys within this many pixels of the pointer, and at most so many. */
const DEPLOY_REACH = 6;
const DEPLOYS_NAMED = 5;

/** @typedef {{createHTML(html: string): string}} Policy */
const { trustedTypes } = /** @type {{trustedTypes?: {createPolicy(name: string, rules: Policy): Policy}}} */ (
  /** @type {unknown} */ (window)
);
/** @type {Policy} */
const rules = { createHTML: (html) => html };
const policy = trustedTypes?.createPolicy("page", rules) ?? rules;

/**
 * Gives each cell but the first of a row its heading, which a phone shows beside it. A name and its value need none.
 * @param {ParentNode} root
 */
function labelCells(root) {
  for (const table of root.querySelectorAll("table")) {
    const headings = [...table.querySelectorAll("th")].map((heading) => heading.textContent);
    for (const cell of table.querySelectorAll("td")) {
      if (cell.cellIndex > 0 && headings.length > 2) cell.setAttribute("data-th", headings[cell.cellIndex] ?? "");
    }
  }
}

labelCells(document);

/**
 * Turns HTML into nodes. It must come from our server, which has escaped every text in it.
 * @param {string} html
 */
export function parse(html) {
  const template = document.createElement("template");
  template.innerHTML = policy.createHTML(html);
  labelCells(template.content);
  writeTimes(template.content);
  return template.content;
}

/** The last time at which the page was known to be up to date. */
let freshAt = new Date();

/**
 * Shows or hides the warning that the page is not up to date.
 * @param {boolean} isStale
 */
export function setStale(isStale) {
  const warning = document.getElementById("stale");
  if (!isStale) freshAt = new Date();
  if (!warning || warning.hidden !== isStale) return;
  warning.hidden = !isStale;
  warning.textContent = isStale ? `Stale since ${timeText(freshAt)}. The connection is lost; trying again.` : "";
}

/**
 * Runs `work` while the tab is visible, because a browser has only six connections for all tabs. When the work ends or fails, the page
 * is marked as stale, and the work begins again. Returns a function that begins it again at once.
 * @param {(signal: AbortSignal) => Promise<void>} work
 */
export function whileVisible(work) {
  let running = new AbortController();
  async function restart() {
    running.abort();
    running = new AbortController();
    const { signal } = running;
    let wait = RETRY_FIRST;
    while (!document.hidden && !signal.aborted) {
      const began = Date.now();
      await work(signal).catch(() => {});
      if (Date.now() - began > RETRY_MAX) wait = RETRY_FIRST;
      // A browser also ends the stream when the visitor leaves the page.
      await new Promise((resume) => setTimeout(resume, wait));
      if (!signal.aborted) setStale(true);
      wait = Math.min(2 * wait, RETRY_MAX);
    }
  }
  document.addEventListener("visibilitychange", restart);
  void restart();
  return restart;
}

/** @param {Node} node */
function idOf(node) {
  // The open form of one action must never become that of another.
  if (node instanceof HTMLDetailsElement) return node.querySelector("form")?.getAttribute("action") ?? node.id;
  return node instanceof Element ? (node.getAttribute("id") ?? "") : "";
}

/**
 * Makes `shown` equal to `wanted`, and keeps as many of its nodes as possible. So focus, selection and scroll positions stay.
 * @param {Node} shown
 * @param {Node} wanted
 */
function morph(shown, wanted) {
  if (shown.isEqualNode(wanted)) return;
  if (!(shown instanceof Element && wanted instanceof Element)) {
    shown.nodeValue = wanted.nodeValue;
    return;
  }
  // The visitor decides what is open, and what stands in the field that he writes in.
  const isWritten = shown === document.activeElement && shown instanceof HTMLInputElement;
  for (const name of new Set([...shown.getAttributeNames(), ...wanted.getAttributeNames()])) {
    const value = wanted.getAttribute(name);
    if (name === "open" || (name === "value" && isWritten) || value === shown.getAttribute(name)) continue;
    if (value === null) shown.removeAttribute(name);
    else shown.setAttribute(name, value);
  }
  morphChildren(shown, [...wanted.childNodes]);
}

/**
 * Gives `parent` these children. A child with an ID is matched by it, and the others by their order.
 * @param {Element} parent
 * @param {Node[]} children
 */
function morphChildren(parent, children) {
  const ids = new Set(children.map(idOf));
  /** @type {Map<string, Node[]>} */
  const spare = new Map();
  const keyOf = (/** @type {Node} */ node) => `${node.nodeName} ${idOf(node)}`;
  for (const child of [...parent.childNodes]) {
    if (!ids.has(idOf(child))) child.remove();
    else if (!spare.get(keyOf(child))?.push(child)) spare.set(keyOf(child), [child]);
  }
  const kept = children.map((wanted) => {
    const shown = spare.get(keyOf(wanted))?.shift() ?? wanted;
    morph(shown, wanted);
    return shown;
  });
  for (const child of [...spare.values()].flat()) parent.removeChild(child);
  let place = parent.firstChild;
  for (const child of kept) {
    if (child === place) place = place.nextSibling;
    else parent.insertBefore(child, place);
  }
}

/**
 * Shows an update. It lists all parts, with HTML only for those that have changed.
 * @param {HTMLElement} live
 * @param {{id: string, html: string | null}[]} parts
 */
function showUpdate(live, parts) {
  const focused = document.activeElement;
  const nodes = parts.map(({ id, html }) => (html === null ? document.getElementById(id) : parse(html).firstChild));
  morphChildren(live, nodes.filter((node) => node !== null));
  // A node that has moved loses the focus.
  if (focused instanceof HTMLElement && focused !== document.activeElement) focused.focus({ preventScroll: true });
}

/**
 * Reads the server-sent events of this page until they end. `EventSource` would tell neither the status nor signs of life.
 * @param {HTMLElement} live
 * @param {AbortSignal} stop
 */
async function follow(live, stop) {
  const silent = new AbortController();
  let silence = setTimeout(() => silent.abort(), SILENCE_MAX);
  const shown = [...live.children].map((part) => part.getAttribute("data-fingerprint")).join();
  const response = await fetch(location.href, {
    headers: { accept: "text/event-stream", "rswarm-live": shown },
    cache: "no-store",
    redirect: "manual",
    signal: AbortSignal.any([stop, silent.signal]),
  });
  // The login has ended. The server says what to do.
  if (response.status === 401 || response.type === "opaqueredirect") location.reload();
  if (!response.ok || !response.body) return;
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (let read = await reader.read(); !read.done && !stop.aborted; read = await reader.read()) {
    clearTimeout(silence);
    silence = setTimeout(() => silent.abort(), SILENCE_MAX);
    const lines = (rest + read.value).split("\n");
    rest = lines.pop() ?? "";
    for (const line of lines.filter((line) => line.startsWith("data:"))) {
      const parts = JSON.parse(line.slice("data:".length));
      if (parts) showUpdate(live, parts);
    }
    setStale(false);
  }
}

const live = document.getElementById("live");
const followAgain = live && whileVisible((signal) => follow(live, signal));

/**
 * Shows the same page with another query, without loading it again.
 * @param {URL | string} url
 */
function showInPlace(url) {
  history.replaceState(null, "", url);
  void followAgain?.();
}

let typing = 0;
document.addEventListener("input", ({ target }) => {
  if (!(live && target instanceof HTMLInputElement && target.closest("[data-filter]"))) return;
  const url = new URL(location.href);
  url.searchParams.delete("page");
  if (target.value) url.searchParams.set(target.name, target.value);
  else url.searchParams.delete(target.name);
  clearTimeout(typing);
  typing = setTimeout(() => showInPlace(url), TYPING_PAUSE);
});

document.addEventListener("submit", (event) => {
  if (!(live && event.target instanceof Element && event.target.matches("[data-filter]"))) return;
  // The list is filtered already, so Enter leads to its first row.
  event.preventDefault();
  live.querySelector("a[href]:is(tbody *)")?.closest("a")?.focus();
});

/** @param {Element | null} except */
function closePopups(except) {
  for (const popup of document.querySelectorAll("details.action[open]")) {
    if (popup === except) continue;
    if (popup.contains(document.activeElement)) popup.querySelector("summary")?.focus();
    popup.removeAttribute("open");
  }
}

// These two stand outside the live parts, so that an update leaves them alone.
const tip = Object.assign(document.createElement("div"), { id: "tip", hidden: true });
const ruler = Object.assign(document.createElement("div"), { id: "ruler", hidden: true });
document.body.append(tip, ruler);

/**
 * Shows a text above a place in the window.
 * @param {string} text
 * @param {number} x
 * @param {number} y
 */
function showTip(text, x, y) {
  tip.textContent = text;
  tip.hidden = false;
  tip.style.left = `${Math.max(4, Math.min(x - tip.offsetWidth / 2, document.body.clientWidth - tip.offsetWidth - 4))}px`;
  tip.style.top = `${Math.max(4, y - tip.offsetHeight - 4)}px`;
}

function hideTip() {
  tip.hidden = ruler.hidden = true;
}

/**
 * Shows the time, the value and the deploys of the point of a chart that is nearest to the pointer.
 * @param {PointerEvent} event
 */
function pointAt({ target, clientX }) {
  if (!(target instanceof Element) || target.closest("[data-copy]")) return;
  const [plot, charts] = [target.closest("[data-values]"), target.closest(".charts")];
  if (!plot || !charts) return hideTip();
  const values = (plot.getAttribute("data-values") ?? "").split("|");
  const { left, top, width, height } = plot.getBoundingClientRect();
  const step = width / values.length;
  const index = Math.min(values.length - 1, Math.round((clientX - left) / step));
  const at = new Date(Number(charts.getAttribute("data-first")) + index * Number(charts.getAttribute("data-step")));
  const near = [...plot.querySelectorAll(".deploy")].filter((mark) => Math.abs(Number(mark.getAttribute("x1")) - index) * step < DEPLOY_REACH);
  const lines = [`${values[index] || "No figure"} at ${timeText(at)}`, ...near.slice(0, DEPLOYS_NAMED).map((mark) => mark.textContent)];
  if (near.length > DEPLOYS_NAMED) lines.push(`and ${near.length - DEPLOYS_NAMED} more`);
  showTip(lines.join("\n"), left + index * step, top);
  Object.assign(ruler.style, { left: `${left + index * step}px`, top: `${top}px`, height: `${height}px` });
  ruler.hidden = false;
}

document.addEventListener("pointermove", pointAt);
document.addEventListener("pointerdown", pointAt);
document.addEventListener("scroll", hideTip);
document.addEventListener("keydown", hideTip);

/**
 * Copies the command in or beside a button.
 * @param {Element} button
 */
async function copy(button) {
  const code = button.querySelector("code") ?? button.parentElement?.querySelector("code");
  if (!code) return;
  getSelection()?.selectAllChildren(code);
  await navigator.clipboard.writeText(code.textContent ?? "");
  if (button.contains(code)) {
    const { left, top } = button.getBoundingClientRect();
    showTip("Copied", left, top);
    return;
  }
  button.textContent = "Copied";
  setTimeout(() => (button.textContent = "Copy"), 1500);
}

document.addEventListener("click", (event) => {
  if (!(event.target instanceof Element)) return;
  closePopups(event.target.closest("details.action"));
  // Without the clipboard, the command is at least selected.
  const button = event.target.closest("[data-copy]");
  if (button) copy(button).catch(() => {});
  const link = event.target.closest("a");
  if (live && link?.hasAttribute("data-in-place") && !(event.ctrlKey || event.metaKey || event.shiftKey)) {
    event.preventDefault();
    showInPlace(link.href);
  }
});

/** Returns whether the page has a search field. */
function focusSearch() {
  const field = document.querySelector("main input[type=search]");
  if (field instanceof HTMLInputElement) field.focus();
  return field !== null;
}

document.addEventListener("keydown", (event) => {
  if (event.key === "Escape") closePopups(null);
  const isTyping = event.target instanceof Element && event.target.closest("input, textarea, select");
  if (event.key !== "/" || isTyping || event.defaultPrevented || event.ctrlKey || event.metaKey) return;
  event.preventDefault();
  if (!focusSearch()) location.assign("/services#search");
});

/** A secret in the fragment of a link goes into its form, and leaves the address bar and the history. */
function useFragment() {
  const fragment = location.hash.slice(1);
  if (fragment === "" || document.getElementById(fragment)) return;
  history.replaceState(null, "", location.pathname + location.search);
  const field = document.querySelector("input[data-fragment]");
  if (fragment === "search") focusSearch();
  else if (field instanceof HTMLInputElement) {
    field.value = fragment;
    if (field.dataset["fragment"] === "submit") field.form?.submit();
  }
}

addEventListener("hashchange", useFragment);
useFragment();
// On a narrow screen, the navigation is a row that scrolls.
const current = document.querySelector(".side [aria-current]");
if (current instanceof HTMLElement && matchMedia("(max-width: 760px)").matches) {
  current.parentElement?.scrollTo({ left: current.offsetLeft - innerWidth / 3 });
}
