// @ts-check
// Light, dark, or as the system does. `../theme.js` applies the choice before the first paint.

import { signal } from "./ui.js";

const KEY = "callboard.theme";

/** @typedef {"system" | "light" | "dark"} Theme */

const saved = localStorage.getItem(KEY);
/** @type {import("@preact/signals").Signal<Theme>} */
export const theme = signal(saved === "light" || saved === "dark" ? saved : "system");

/** @param {Theme} choice */
export function setTheme(choice) {
  theme.value = choice;
  localStorage.setItem(KEY, choice);
  if (choice === "system") delete document.documentElement.dataset.theme;
  else document.documentElement.dataset.theme = choice;
}
