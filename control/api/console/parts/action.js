// @ts-check
// Actions: a button, a dialog that says what will happen, and the refusal of the server if there is one.

import { readOnly, Refused } from "../lib/api.js";
import { refresh } from "../lib/live.js";
import { html, useEffect, useId, useLayoutEffect, useRef, useState } from "../lib/ui.js";
import { mayDiscard, useUnsaved } from "../lib/unsaved.js";
import { notify } from "./notice.js";
import { SignIn } from "./sign-in.js";

/**
 * A button that opens a dialog.
 * @param {{
 *   label: string, title: string, children: any, run: (closed: AbortSignal) => Promise<unknown>, done?: string,
 *   confirm?: string, danger?: boolean, disabled?: boolean, why?: string, wide?: boolean, kind?: string, reset?: () => void
 * }} props
 * `children` say what will happen, and may have fields; `run` does it and may throw, and if it waits, it must stop when the
 * dialog is closed; `done` is shown afterwards;
 * `why` explains a disabled button; `confirm` is the word on the button of the dialog; `reset` is called as it opens
 */
export function Action({
  label,
  title,
  children,
  run,
  done,
  confirm = label,
  danger = false,
  disabled = false,
  why,
  wide = false,
  kind = "",
  reset,
}) {
  const [open, setOpen] = useState(false);
  const off = readOnly.value || disabled;
  const reason = readOnly.value ? "The console is in read-only mode" : disabled ? why : undefined;
  const begin = () => {
    reset?.();
    setOpen(true);
  };
  return html`<button type="button" class="button ${kind}" disabled=${off} title=${reason} onClick=${begin}>${label}</button>
    ${
      open &&
      html`<${Confirm} title=${title} confirm=${confirm} danger=${danger} wide=${wide} run=${run} done=${done} close=${() => setOpen(false)}>
      ${children}
    <//>`
    }`;
}

/**
 * A dialog that confirms an action. It asks before it closes with unsaved input: any that was typed, unless `changed` tells.
 * @param {{ title: string, children: any, run: (closed: AbortSignal) => Promise<unknown>, close: () => void, done?: string, confirm: string, danger?: boolean, wide?: boolean, changed?: boolean }} props
 */
export function Confirm({ title, children, run, close, done, confirm, danger = false, wide = false, changed }) {
  const [busy, setBusy] = useState(false);
  const [problem, setProblem] = useState(/** @type {Error | null} */ (null));
  const [closed] = useState(() => new AbortController());
  useEffect(() => () => closed.abort(), []);
  const [typed, setTyped] = useState(false);
  const isUnsaved = (changed ?? typed) && !busy;
  useUnsaved(isUnsaved);
  const cancel = () => mayDiscard(isUnsaved) && close();
  const form = useRef(/** @type {HTMLFormElement | null} */ (null));
  // In a long dialog, the error would be out of sight.
  useEffect(() => void (problem && form.current?.scrollIntoView(false)), [problem]);
  const submit = async (/** @type {Event} */ event) => {
    event.preventDefault();
    // A dialog may have another one inside.
    event.stopPropagation();
    if (busy) return;
    setBusy(true);
    setProblem(null);
    try {
      await run(closed.signal);
      close();
      refresh();
      if (done) notify(done);
    } catch (error) {
      setProblem(/** @type {Error} */ (error));
      setBusy(false);
    }
  };
  return html`<${Dialog} title=${title} close=${cancel} wide=${wide}>
    <form ref=${form} onSubmit=${submit} onInput=${() => setTyped(true)}>
      <div class="dialog-body">${children}</div>
      ${problem && html`<${Problem} error=${problem} />`}
      <div class="buttons">
        <button type="button" class="button" onClick=${cancel}>Cancel</button>
        <button type="submit" class="button ${danger ? "danger" : "primary"}" disabled=${busy}>${busy ? "Working …" : confirm}</button>
      </div>
    </form>
  <//>`;
}

/**
 * A modal dialog. Escape and a click outside close it.
 * @param {{ title: string, children: any, close: () => void, wide?: boolean }} props
 */
export function Dialog({ title, children, close, wide = false }) {
  const dialog = useRef(/** @type {HTMLDialogElement | null} */ (null));
  const id = useId();
  // Before the next paint, or the first keys of a fast typist would go to the page behind it.
  useLayoutEffect(() => {
    const before = document.activeElement;
    dialog.current?.showModal();
    return () => {
      if (before instanceof HTMLElement) before.focus();
    };
  }, []);
  // Browsers close a dialog at a second Escape even if `cancel` is prevented, so the key is handled here.
  const escape = (/** @type {KeyboardEvent} */ event) => {
    if (event.key !== "Escape" || event.isComposing || event.defaultPrevented) return;
    event.preventDefault();
    close();
  };
  // They still close it at a back gesture, or while nothing has the focus.
  const stayOpen = () => dialog.current?.isConnected && dialog.current.showModal();
  return html`<dialog
    ref=${dialog}
    class=${wide ? "wide" : ""}
    aria-labelledby=${id}
    onKeyDown=${escape}
    onCancel=${(/** @type {Event} */ event) => {
      // The event of a dismissed file picker bubbles.
      if (event.target !== dialog.current) return;
      event.preventDefault();
      close();
    }}
    onClose=${stayOpen}
    onMouseDown=${(/** @type {MouseEvent} */ event) => event.target === dialog.current && close()}
  >
    <div class="dialog">
      <h2 id=${id}>${title}</h2>
      ${children}
    </div>
  </dialog>`;
}

/**
 * What went wrong, in the server's words.
 * @param {{ error: Error }} props
 */
export function Problem({ error }) {
  const denied = error instanceof Refused && error.status === 403;
  return html`<div class="problem" role="alert">
    <strong>${denied ? "Not permitted" : "Not done"}</strong>
    <span>${error.message}</span>
    ${denied && html`<span><${SignIn} kind="small" /></span>`}
  </div>`;
}
