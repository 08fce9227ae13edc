// Keeps the drafts of the editor in its tab, one for each address, so that they survive the end of a login. Every page loads this script.

const KEY = "rswarm-drafts";
/** All tabs share the time of the last logout under this key. */
const LOGOUT_KEY = "rswarm-logout";
/** A draft is dropped this many milliseconds after its last change. */
const AGE_MAX = 24 * 3600 * 1000;
/** Maximum number of drafts. A browser gives a tab about 5 MiB, and a draft may have a tenth of that. */
const DRAFTS_MAX = 8;
/** Empty: the page does not know its visitor. */
const owner = document.querySelector("[data-owner]")?.getAttribute("data-owner") ?? "";
const page = location.pathname + location.search;

/** @typedef {{page: string, owner: string, at: number, fields: Record<string, string>}} Draft */

/**
 * Deletes the drafts that have ended, changes the others, and returns them, oldest first. Returns nothing if the browser forbids it.
 * @param {(drafts: Draft[]) => Draft[]} edit
 */
function update(edit) {
  try {
    /** @type {Draft[]} */
    const stored = JSON.parse(sessionStorage.getItem(KEY) ?? "[]");
    const oldest = Math.max(Date.now() - AGE_MAX, Number(localStorage.getItem(LOGOUT_KEY)));
    const drafts = edit(stored.filter((draft) => draft.at > oldest && (!owner || owner === draft.owner))).slice(-DRAFTS_MAX);
    sessionStorage.setItem(KEY, JSON.stringify(drafts));
    return drafts;
  } catch {
    return undefined;
  }
}

/**
 * Replaces or deletes the draft of this page, and returns whether the browser has allowed it.
 * @param {Record<string, string> | null} fields
 */
export function keep(fields) {
  const own = fields ? [{ page, owner, at: Date.now(), fields }] : [];
  return update((drafts) => [...drafts.filter((draft) => draft.page !== page), ...own]) !== undefined;
}

/** Returns the fields of the visitor's draft for this page. */
export function kept() {
  return update((drafts) => drafts)?.find((draft) => draft.page === page && draft.owner === owner)?.fields;
}

if (!owner && location.pathname === "/logout") {
  update(() => {
    localStorage.setItem(LOGOUT_KEY, String(Date.now()));
    return [];
  });
}
update((drafts) => drafts);
window.addEventListener("storage", (event) => event.key === LOGOUT_KEY && update(() => []));
document.addEventListener("form-done", () => keep(null));
