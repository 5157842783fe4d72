// @ts-check
// Input that is not saved yet. Whatever would discard it asks first.

import { useLayoutEffect, useRef } from "./ui.js";

/** @type {Set<{ current: boolean }>} */
const editors = new Set();

export const hasUnsaved = () => [...editors].some(({ current }) => current);

/** Asks if there is something to lose: in one editor, or by default in any. */
export const mayDiscard = (isUnsaved = hasUnsaved()) => !isUnsaved || confirm("Discard your unsaved changes?");

/**
 * Declares whether a component has unsaved input.
 * @param {boolean} isUnsaved
 * @returns {() => void} withdraws that before the next render, for a save that leaves the page
 */
export function useUnsaved(isUnsaved) {
  const state = useRef(false);
  state.current = isUnsaved;
  useLayoutEffect(() => {
    editors.add(state);
    return () => void editors.delete(state);
  }, []);
  return () => void (state.current = false);
}
