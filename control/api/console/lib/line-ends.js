// @ts-check
// Line ends and the byte order mark of a text. A text area turns all line ends into LF, so they are put back after an edit.

import { pairs } from "./diff.js";

const BOM = "\uFEFF";
const NAMES = /** @type {Record<string, string>} */ ({ "\n": "LF", "\r\n": "CRLF", "\r": "CR" });

/** @param {string} text @returns {string[]} */
const endsOf = (text) => text.match(/\r\n?|\n/g) ?? [];

/** The text with LF and without a byte order mark. @param {string} text */
export const normalize = (text) => text.replace(/^\uFEFF/, "").replace(/\r\n?/g, "\n");

/**
 * Gives an edited text the byte order mark and the line ends of its original. A new line gets the most frequent one.
 * @param {string} edited
 * @param {string} original
 */
export function restore(edited, original) {
  const ends = endsOf(original);
  const frequency = (/** @type {string} */ end) => ends.filter((other) => other === end).length;
  const [usual = "\n", ...others] = [...new Set(ends)].sort((a, b) => frequency(b) - frequency(a));
  const mark = original.startsWith(BOM) && !edited.startsWith(BOM) ? BOM : "";
  if (!others.length) return mark + edited.replaceAll("\n", usual);
  const kept = pairs(normalize(original), edited).flatMap(({ old, now }) => (now ? [(old && ends[old.number - 1]) ?? usual] : []));
  const lines = edited.split("\n");
  // CR and the LF of an empty line after it would read as one line end.
  const endOf = (/** @type {number} */ at) => (kept[at] === "\n" && !lines[at] && kept[at - 1] === "\r" ? "\r\n" : kept[at]);
  return mark + lines.map((line, at) => (at < lines.length - 1 ? line + endOf(at) : line)).join("");
}

/** What `normalize` removes, in words; empty if nothing. @param {string} text */
export function describe(text) {
  const ends = [...new Set(endsOf(text))].map((end) => NAMES[end]).sort();
  return [text.includes("\r") && `${ends.join(" and ")} line ends`, text.startsWith(BOM) && "byte order mark"].filter(Boolean).join(", ");
}
