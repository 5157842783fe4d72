// @ts-check
// What the editor of a key holds.

import { text } from "../../lib/kv.js";

/** @typedef {import("../../lib/kv.js").Entry} Entry */
/** @typedef {{ value: string, flags: string }} Draft */

/**
 * What a draft begins with; a value that is not text becomes empty.
 * @param {Entry | null} entry
 * @returns {Draft}
 */
export const draftOf = (entry) => ({ value: (entry && text(entry.Value)) ?? "", flags: String(entry?.Flags ?? 0) });
