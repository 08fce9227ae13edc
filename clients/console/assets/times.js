// Translates between UTC, which the server and all URLs use, and the zone of the browser. `times.rs` makes the fields and elements.

const ZONE = new Intl.DateTimeFormat().resolvedOptions().timeZone;
/** A date, a time of day, or both, without a zone. The server reads all other texts, such as `15m`. */
const LOCAL = /^(?:(\d{4})-(\d\d?)-(\d\d?)(?:[T ](?=\d)|$)|(?=\d\d?:))(?:(\d\d?)(?::(\d\d)(?::(\d\d)(\.\d+)?)?)?)?$/;
/** What `readTime` makes of such a text. */
const UTC = /^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?Z$/;
const FIELDS = ["since", "until"];

/**
 * Returns a time as `2024-05-01 14:30:10`, which the fields also accept.
 * @param {Date | number | string} time
 */
export function timeText(time) {
  const at = new Date(time);
  const [month, day, ...clock] = [at.getMonth() + 1, at.getDate(), at.getHours(), at.getMinutes(), at.getSeconds()].map((part) =>
    String(part).padStart(2, "0"),
  );
  return `${at.getFullYear()}-${month}-${day} ${clock.join(":")}`;
}

/** @param {HTMLTimeElement} time */
function writeTime(time) {
  const text = timeText(time.dateTime);
  time.title = `${text} ${ZONE}\n${time.dateTime}`;
  if (time.classList.contains("exact")) time.textContent = text;
  return time;
}

/**
 * Returns the element that `exact` of `times.rs` makes.
 * @param {number} ms since 1970
 */
export function exactTime(ms) {
  return writeTime(Object.assign(document.createElement("time"), { className: "exact", dateTime: new Date(ms).toISOString() }));
}

/**
 * Writes the times below an element in the zone of the browser.
 * @param {ParentNode} root
 */
export function writeTimes(root) {
  root.querySelectorAll("time").forEach(writeTime);
  for (const zone of root.querySelectorAll(".time-zone")) zone.textContent = ZONE;
}

/**
 * Returns a text for the server. A time of day without a date is the first such time from `start` on, or else the last one up to now.
 * @param {string} text
 * @param {string} start the result for the field before
 */
function readTime(text, start) {
  const [all, year, month, day, hours = 0, minutes = 0, seconds = 0, fraction = 0] = LOCAL.exec(text) ?? [];
  if (!all || Number(hours) > 23 || Number(minutes) > 59 || Number(seconds) > 59) return text;
  const isAfterStart = UTC.test(start);
  const near = year ? new Date(Number(year), Number(month) - 1, Number(day)) : new Date(isAfterStart ? start : Date.now());
  // Date would turn the 30th of February into a day of March.
  if (Number.isNaN(near.getTime()) || (year && near.getMonth() !== Number(month) - 1)) return text;
  const clock = /** @type {const} */ ([Number(hours), Number(minutes), Number(seconds), 1000 * Number(fraction)]);
  const after = (/** @type {number} */ days) => new Date(near.getFullYear(), near.getMonth(), near.getDate() + days, ...clock);
  let at = after(0);
  if (!year && isAfterStart && at < near) at = after(1);
  if (!year && !isAfterStart && at > near) at = after(-1);
  return at.toISOString().replace(".000", "");
}

// The URL gets UTC, so that it means the same tomorrow and for a colleague. The tab remembers what was typed.
document.addEventListener("formdata", (event) => {
  if (!(event instanceof FormDataEvent && event.target instanceof Element && event.target.querySelector(".time-field"))) return;
  let start = "";
  for (const name of FIELDS) {
    const typed = String(event.formData.get(name)).trim();
    start = readTime(typed, start);
    event.formData.set(name, start);
    remembered(name, typed);
  }
});

/**
 * Returns the last text of a field in this tab, and replaces it with `typed`.
 * @param {string} name
 * @param {string} [typed]
 */
function remembered(name, typed) {
  try {
    if (typed !== undefined) sessionStorage.setItem(`rswarm-${name}`, typed);
    return sessionStorage.getItem(`rswarm-${name}`) ?? "";
  } catch {
    // The browser forbids the storage, so the fields show whole dates.
    return "";
  }
}

/** Shows what was typed if it still means the time of the URL, and else that time in the zone of the browser. */
function fillFields() {
  let start = "";
  for (const name of FIELDS) {
    const field = document.querySelector(`.time-field[name=${name}]`);
    if (!(field instanceof HTMLInputElement)) return;
    const [sent, typed] = [field.defaultValue, remembered(name)];
    if (UTC.test(sent) && !Number.isNaN(Date.parse(sent))) field.value = readTime(typed, start) === sent ? typed : timeText(sent);
    start = sent;
  }
}

writeTimes(document);
fillFields();
