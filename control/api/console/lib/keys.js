// @ts-check
// Keyboard shortcuts of the whole console. Fields and dialogs keep their keys.

/** @typedef {{ keys: string, label: string, run: () => void }} Shortcut `keys` is one key or two, such as `g s` */

/** @type {Set<Shortcut>} */
export const shortcuts = new Set();

/**
 * Adds shortcuts and returns a function that removes them.
 * @param {Shortcut[]} added
 */
export function addShortcuts(added) {
  added.forEach((shortcut) => shortcuts.add(shortcut));
  return () => added.forEach((shortcut) => shortcuts.delete(shortcut));
}

/** The time for the second key, in milliseconds. */
const SECOND_KEY = 1500;

let first = "";
let forget = 0;

/** @param {EventTarget | null} target */
function types(target) {
  return target instanceof HTMLElement && (target.isContentEditable || /^(INPUT|TEXTAREA|SELECT)$/.test(target.tagName));
}

/** Focuses the filter of the page. */
function focusFilter() {
  const field = document.querySelector("main [data-filter]");
  if (field instanceof HTMLInputElement) {
    field.focus();
    field.select();
  }
}

/**
 * Moves the focus to the next or previous row of the table that has it, or of the first one.
 * @param {1 | -1} step
 */
function moveRow(step) {
  const table = document.activeElement?.closest("[data-rows]") ?? document.querySelector("main [data-rows]");
  table?.dispatchEvent(new CustomEvent("move-row", { detail: step }));
}

/** Starts to listen. */
export function start() {
  addShortcuts([
    { keys: "/", label: "Filter this page", run: focusFilter },
    { keys: "j", label: "Next row", run: () => moveRow(1) },
    { keys: "k", label: "Previous row", run: () => moveRow(-1) },
  ]);
  document.addEventListener("keydown", (event) => {
    if (event.ctrlKey || event.metaKey || event.altKey || event.defaultPrevented) return;
    if (types(event.target) || document.querySelector("dialog[open]")) return;
    const keys = first ? `${first} ${event.key}` : event.key;
    const all = [...shortcuts];
    const found = all.find((shortcut) => shortcut.keys === keys);
    clearTimeout(forget);
    first = "";
    if (found) {
      event.preventDefault();
      found.run();
    } else if (all.some((shortcut) => shortcut.keys.startsWith(`${keys} `))) {
      first = event.key;
      forget = setTimeout(() => (first = ""), SECOND_KEY);
    }
  });
}
