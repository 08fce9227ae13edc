// Follows a log. The page rests while the user reads earlier lines, and closes its stream while it is hidden.

import { byId, element, isAtEnd, styled } from "./styled.js";
import { exactTime, timeText } from "./times.js";

/** @typedef {{time: number, task: string, name: string, stderr: boolean, text: import("./styled.js").Run[], cut: boolean}} Line */
/** @typedef {{lines: Line[], skipped: number, warnings: string[], position: string}} Batch */

/** Maximum number of rows and of characters in the page, and in the queue before it. More would slow down scrolling. */
const ROWS_MAX = 2000;
const CHARACTERS_MAX = 500_000;
/** Maximum number of marked matches in a row. */
const MARKS_MAX = 20;
/** Maximum number of warnings above the lines. */
const WARNINGS_MAX = 5;
const RETRY_MS = 2000;
/** The angle between the hues of two tasks, in degrees. Hues lie between 70 and 340, because red means an error. */
const HUE_STEP = 103;

const box = byId("log", HTMLElement);
const warnings = byId("log-warnings", HTMLElement);
const state = byId("log-state", HTMLElement);
const follow = byId("log-follow", HTMLButtonElement);
const form = byId("log-form", HTMLFormElement);
const search = box.dataset.search ?? "";
const matches = new RegExp(`(${search.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&")})`, "iu");

/** @type {(Line | string)[]} Lines and notes that the page does not show yet. */
let queue = [];
/** The number of lines before the queue that the page will never show. */
let skipped = 0;
let characters = 0;
let position = "0";
let isFollowing = true;
let isDrawDue = false;
let nextDraw = 0;
let hasEnded = box.hidden;
/** @type {Map<string, number>} */
const hues = new Map();
/** @type {EventSource | undefined} */
let source;

/** @param {Line | string} item */
function size(item) {
  return typeof item === "string" ? item.length : item.text.reduce((sum, run) => sum + (typeof run === "string" ? run : run[0]).length, 0);
}

/**
 * Marks the matches of the search in the texts below a node.
 * @param {Node} parent
 */
function mark(parent) {
  for (const node of [...parent.childNodes]) {
    if (!(node instanceof Text)) {
      mark(node);
      continue;
    }
    const parts = node.data.split(matches);
    const rest = parts.splice(2 * MARKS_MAX).join("");
    node.replaceWith(...parts.map((part, number) => (number % 2 ? element("mark", "", part) : part)), rest);
  }
}

/** @param {Line | string} line */
function row(line) {
  if (typeof line === "string") return element("div", "log-note", line);
  const task = element("a", "", line.name);
  task.setAttribute("href", `/tasks/${encodeURIComponent(line.task)}`);
  task.tabIndex = -1;
  const text = element("span", "log-text", ...styled(line.text));
  if (search) mark(text);
  if (line.cut) text.append(element("em", "", " … the rest of this long line is not shown"));
  const made = element("div", line.stderr ? "log-line log-stderr" : "log-line", exactTime(line.time), task, text);
  if (hues.size > ROWS_MAX) hues.clear();
  if (!hues.has(line.task)) hues.set(line.task, 70 + ((190 + hues.size * HUE_STEP) % 270));
  made.style.setProperty("--hue", String(hues.get(line.task)));
  if (line.stderr) made.title = "Standard error";
  return made;
}

/** A flood gets a quarter of the browser's time at most. */
function drawSoon() {
  if (!isDrawDue) setTimeout(draw, nextDraw - performance.now());
  isDrawDue = true;
}

function draw() {
  const began = performance.now();
  isDrawDue = false;
  follow.hidden = isFollowing;
  const waiting = skipped + queue.length;
  follow.textContent = waiting ? `Follow (${waiting.toLocaleString()} new)` : "Follow";
  if (!isFollowing || !queue.length) return;
  if (skipped) queue.unshift(`${skipped.toLocaleString()} lines are left out here. A search finds them, and the download has them.`);
  const rows = queue.map(row);
  [queue, skipped] = [[], 0];
  characters += rows.reduce((sum, made) => sum + made.textContent.length, 0);
  box.append(...rows);
  for (let count = box.childElementCount; box.firstChild && (count > ROWS_MAX || characters > CHARACTERS_MAX); count--) {
    characters -= box.removeChild(box.firstChild).textContent?.length ?? 0;
  }
  box.scrollTop = box.scrollHeight;
  nextDraw = began + 4 * (performance.now() - began);
}

/**
 * Shows a warning above the box, where no line can push it out of sight. It has a time, because its cause may pass.
 * @param {string} text
 */
function warn(text) {
  [...warnings.children].find((earlier) => earlier.textContent.endsWith(text))?.remove();
  warnings.append(element("div", "notice warn", element("div", "", exactTime(Date.now()), `: ${text}`)));
  if (warnings.childElementCount > WARNINGS_MAX) warnings.firstElementChild?.remove();
}

/** @param {Batch} batch */
function take(batch) {
  position = batch.position;
  if (batch.skipped) {
    skipped += batch.skipped + queue.length;
    queue = [];
  }
  queue.push(...batch.lines);
  batch.warnings.forEach(warn);
  let room = CHARACTERS_MAX;
  const tooOld = queue.findLastIndex((item, number) => (room -= size(item)) < 0 || queue.length - number >= ROWS_MAX);
  skipped += queue.splice(0, tooOld + 1).length;
  drawSoon();
}

function connect() {
  source?.close();
  if (document.hidden || hasEnded) return;
  const opened = new EventSource(`${box.dataset.stream}&after=${position}`);
  source = opened;
  opened.onopen = () => (state.textContent = "Following");
  opened.onmessage = (event) => take(JSON.parse(event.data));
  opened.addEventListener("end", (event) => {
    state.textContent = JSON.parse(event.data);
    hasEnded = true;
    opened.close();
  });
  opened.addEventListener("lost", (event) => retry(opened, JSON.parse(event.data)));
  opened.onerror = () => retry(opened, opened.readyState === EventSource.CLOSED ? "reload the page" : "no connection");
}

/**
 * @param {EventSource} failed
 * @param {string} why
 */
function retry(failed, why) {
  failed.close();
  if (!state.textContent.startsWith("Stale")) state.textContent = `Stale since ${timeText(Date.now())}: ${why}`;
  setTimeout(() => source === failed && connect(), RETRY_MS);
}

let lastTop = 0;
box.addEventListener("scroll", () => {
  // A change of the layout also moves the end away, but only the user scrolls up.
  isFollowing = isAtEnd(box) || (isFollowing && box.scrollTop >= lastTop);
  lastTop = box.scrollTop;
  drawSoon();
});
follow.addEventListener("click", () => {
  box.scrollTop = box.scrollHeight;
  box.focus();
});
form.addEventListener("change", (event) => event.target instanceof HTMLSelectElement && form.requestSubmit());
document.addEventListener("visibilitychange", connect);
connect();
