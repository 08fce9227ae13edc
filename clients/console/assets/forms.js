// Sends the forms that change something, and leaves the page only after a success. So an error loses no text, and no answer needs to
// repeat a password.

import { parse } from "./console.js";

const SILENT = "The console does not answer, so the result is not known. Your text is still here: send it again when the console is back.";
const FORM = "form[method=post]";

/** Tells the console which requests repeat a form of this page. */
let pageKey = String(Math.random());
addEventListener("pageshow", (event) => event.persisted && (pageKey = String(Math.random())));

/**
 * Shows an error above a form.
 * @param {HTMLFormElement} form
 * @param {(Node | string)[]} content
 */
function showError(form, ...content) {
  const text = document.createElement("div");
  text.append(...content);
  const notice = Object.assign(document.createElement("div"), { className: "notice bad", role: "alert" });
  notice.append(text);
  for (const earlier of document.querySelectorAll("main [role=alert], #receipt")) earlier.remove();
  // An update would remove the error from a live part.
  (document.getElementById("live") ?? form).before(notice);
  notice.scrollIntoView({ block: "nearest" });
}

/**
 * Copies what the visitor has typed and chosen into the same fields of a new page.
 * @param {HTMLFormElement} form
 * @param {Element} page
 */
function carryOver(form, page) {
  /** @param {Element} root */
  const fields = (root) => [...root.querySelectorAll("input"), ...root.querySelectorAll("textarea"), ...root.querySelectorAll("select")];
  const typed = fields(form).filter((field) => field.name && field.type !== "hidden");
  for (const field of fields(page)) {
    const old = typed.find(({ name, type, value }) => name === field.name && type === field.type && (type !== "checkbox" || value === field.value));
    if (!old) continue;
    field.value = old.value;
    if ("checked" in field && "checked" in old) field.checked = old.checked;
  }
}

/**
 * Sends a form, and shows its answer: the next page, a page in place of this one, or an error above the form.
 * @param {HTMLElement} main
 * @param {HTMLFormElement} form
 * @param {HTMLElement | null} button
 */
async function send(main, form, button) {
  const body = new URLSearchParams([...new FormData(form, button)].map(([name, value]) => [name, String(value)]));
  const response = await fetch(form.getAttribute("action") ?? "", { method: "POST", headers: { "rswarm-form": pageKey }, body });
  const next = response.headers.get("location");
  if (next) {
    document.dispatchEvent(new Event("form-done"));
    return location.assign(next);
  }
  const answer = parse(await response.text());
  const page = answer.querySelector("main");
  if (!page) return showError(form, SILENT);
  if (response.status === 401) {
    const link = Object.assign(document.createElement("a"), { href: "/", target: "_blank", textContent: "Log in again in a new tab" });
    return showError(form, "Your session has ended, so nothing was changed. ", link, ", and send this form again.");
  }
  // An error that comes with a form may have new facts, such as a new plan.
  if (!response.ok && (!page.querySelector(FORM) || document.getElementById("live"))) {
    const error = page.querySelector("[role=alert] .notice > div") ?? page.querySelector("[role=alert]");
    return showError(form, ...(error?.childNodes ?? [SILENT]));
  }
  await Promise.all([...page.querySelectorAll("script")].map((script) => import(script.getAttribute("src") ?? "")));
  if (!response.ok) carryOver(form, page);
  document.title = answer.querySelector("title")?.textContent ?? document.title;
  main.replaceChildren(...page.childNodes);
  main.focus();
  scrollTo(0, 0);
  document.dispatchEvent(new Event("page-replaced"));
}

document.addEventListener("submit", async (event) => {
  const [form, main] = [event.target, document.getElementById("main")];
  if (event.defaultPrevented || !main || !(form instanceof HTMLFormElement && form.matches(FORM))) return;
  event.preventDefault();
  if (main.ariaBusy) return;
  main.ariaBusy = "true";
  await send(main, form, event.submitter).catch(() => showError(form, SILENT));
  main.ariaBusy = null;
});

// The second click of a double click may meet the button of a plan that nobody has read.
document.addEventListener("click", (event) => {
  if (event.detail > 1 && event.target instanceof Element && event.target.closest(`${FORM} button`)) event.preventDefault();
});
