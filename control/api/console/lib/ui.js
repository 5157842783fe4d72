// @ts-check
// The rendering library in one import: Preact with hooks, signals, and templates instead of JSX.

import { h } from "preact";
import htm from "htm";

/** Renders a template to Preact elements. Every value in it stays text. */
export const html = htm.bind(h);

export { createContext, Fragment, render } from "preact";
export { useCallback, useContext, useEffect, useErrorBoundary, useId, useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
export { batch, computed, effect, signal, useComputed, useSignal } from "@preact/signals";
