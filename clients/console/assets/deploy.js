// Helps with the form for a stack file: drafts, uploads, line numbers, and the places of problems.

import { keep, kept } from "./draft.js";
import { byId } from "./styled.js";

function start() {
  if (!document.getElementById("deploy-form")) return;
  const form = byId("deploy-form", HTMLFormElement);
  const file = byId("deploy-file", HTMLTextAreaElement);
  const numbers = byId("deploy-numbers", HTMLElement);
  const upload = byId("deploy-upload", HTMLInputElement);
  const state = byId("deploy-state", HTMLElement);
  const discard = byId("deploy-discard", HTMLButtonElement);
  const sizeMax = Number(form.dataset.sizeMax);
  const tooLarge = `The console takes ${sizeMax / 1024} KiB at most: deploy larger files with the command line.`;

  function numberLines() {
    const count = file.value.split("\n").length;
    numbers.textContent = Array.from({ length: count }, (_, line) => line + 1).join("\n");
    numbers.scrollTop = file.scrollTop;
  }

  function isTooLarge() {
    return new Blob([...new FormData(form).values()]).size > sizeMax;
  }

  function save() {
    const fields = Object.fromEntries([...new FormData(form)].map(([name, value]) => [name, String(value)]));
    if (isTooLarge()) state.textContent = tooLarge;
    else if (keep(fields)) discard.hidden = false;
    else state.textContent = "This browser keeps no draft: the text is lost if your login ends.";
  }

  /** @param {Record<string, string>} fields */
  function restore(fields) {
    for (const field of form.querySelectorAll("[name]")) {
      if (field instanceof HTMLInputElement && field.type === "checkbox") field.checked = field.name in fields;
      else if (field instanceof HTMLInputElement || field instanceof HTMLTextAreaElement) field.value = fields[field.name] ?? field.value;
    }
    state.textContent = "This is your draft. It is not deployed.";
    save();
  }

  /** A plan holds only for the texts that it was made from. */
  function changed() {
    numberLines();
    state.textContent = "";
    save();
    const apply = document.getElementById("deploy-apply");
    if (!(apply instanceof HTMLButtonElement)) return;
    apply.disabled = true;
    state.textContent = "The form has changed since this plan. Show the changes again.";
  }

  upload.addEventListener("change", async () => {
    const chosen = upload.files?.[0];
    if (!chosen) return;
    if (chosen.size > sizeMax) {
      state.textContent = `${chosen.name} was not read. ${tooLarge}`;
    } else {
      file.value = await chosen.text();
      changed();
    }
    upload.value = "";
  });
  form.addEventListener("input", (event) => event.target === upload || changed());
  form.addEventListener("submit", (event) => {
    if (!isTooLarge()) return;
    event.preventDefault();
    state.textContent = tooLarge;
  });
  discard.addEventListener("click", () => {
    keep(null);
    location.assign(location.pathname + location.search);
  });
  file.addEventListener("scroll", () => (numbers.scrollTop = file.scrollTop));

  for (const place of document.querySelectorAll("button[data-line]")) {
    place.addEventListener("click", () => {
      const field = byId(place.getAttribute("data-field") ?? "", HTMLTextAreaElement);
      const [line, column] = [Number(place.getAttribute("data-line")), Number(place.getAttribute("data-column"))];
      const lines = field.value.split("\n");
      const start = lines.slice(0, line - 1).reduce((sum, text) => sum + text.length + 1, 0);
      field.focus();
      field.setSelectionRange(start + column - 1, start + (lines[line - 1]?.length ?? 0));
      field.scrollTop = (line - 4) * parseFloat(getComputedStyle(field).lineHeight);
    });
  }
  // Only typing makes a draft, so the preview of a change replaces none.
  const draft = kept();
  if (!("sent" in form.dataset)) {
    if (draft) restore(draft);
  } else if ("unchanged" in form.dataset) keep(null);
  else discard.hidden = !draft;
  numberLines();
}

start();
document.addEventListener("page-replaced", start);
