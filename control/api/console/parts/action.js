// @ts-check
// Actions: a button, and a dialog that shows what will change. The dialog belongs to the frame and keeps what it was opened
// with, so live data can neither alter nor close it.

import { readOnly, Refused } from "../lib/api.js";
import { useChange } from "../lib/change.js";
import { currentPath } from "../lib/router.js";
import { html, signal, useEffect, useId, useLayoutEffect, useRef } from "../lib/ui.js";
import { mayDiscard } from "../lib/unsaved.js";
import { Diff } from "./diff.js";
import { notify } from "./notice.js";
import { SignIn } from "./sign-in.js";

/** @typedef {import("../lib/change.js").Change} Change */
/**
 * @template T
 * @typedef {T | ((change: Change) => T)} Given
 */

/**
 * @typedef {object} Content
 * @property {string} name identifies the dialog in the list of `tests/console/dialogs.mjs`
 * @property {string} label
 * @property {string} title
 * @property {any} children say what will happen, and may have fields; a function gets the `Change`
 * @property {import("../lib/change.js").Run} run
 * @property {Given<string>} [confirm] the word on the button of the dialog; by default the label
 * @property {Given<string>} [done] is shown afterwards
 * @property {boolean} [danger]
 * @property {boolean} [wide]
 */
/** @typedef {Content & import("../lib/change.js").Subject} Props */

/** The open dialogs; one may open another. */
const opened = signal(/** @type {Props[]} */ ([]));

/** Closes a dialog and those above it; by default all. @param {number} from */
export const closeDialogs = (from = 0) => void (opened.value = opened.peek().slice(0, from));

/** @param {Props} props */
export const openDialog = (props) => void (opened.value = [...opened.peek(), props]);

/**
 * A button that opens a dialog.
 * @param {Props & { disabled?: boolean, why?: string, kind?: string }} props `why` explains a disabled button
 */
export function Action({ disabled = false, why, kind = "", ...props }) {
  const reason = readOnly.value ? "The console is in read-only mode" : disabled ? why : undefined;
  return html`<button type="button" class="button ${kind}" disabled=${readOnly.value || disabled} title=${reason} onClick=${() => openDialog(props)}>${props.label}</button>`;
}

export function Dialogs() {
  useLayoutEffect(() => closeDialogs(), [currentPath.value]);
  return opened.value.map((props, at) => html`<${Confirm} key=${at} props=${props} />`);
}

/** @param {{ props: Props }} props */
function Confirm({ props }) {
  const { name, title, children, run, label, confirm = label, done, danger, wide } = props;
  const change = useChange(props);
  const given = (/** @type {any} */ part) => (typeof part === "function" ? part(change) : part);
  const close = () => opened.peek().includes(props) && closeDialogs(opened.peek().indexOf(props));
  const cancel = () => mayDiscard(change.isEdited && !change.busy) && close();

  const form = useRef(/** @type {HTMLFormElement | null} */ (null));
  const isRead = change.state !== undefined;
  useLayoutEffect(
    () => /** @type {HTMLElement | null | undefined} */ (form.current?.querySelector("input:enabled, select"))?.focus(),
    [isRead],
  );
  // In a long dialog, these would be out of sight.
  useEffect(() => void ((change.problem || change.conflict) && form.current?.scrollIntoView(false)), [change.problem, !change.conflict]);

  const submit = async (/** @type {Event} */ event) => {
    event.preventDefault();
    if (!change.isReady || !(await change.attempt(run))) return;
    close();
    if (done) notify(given(done));
  };
  return html`<${Dialog} title=${title} close=${cancel} wide=${wide}>
    <form ref=${form} data-change=${name} onSubmit=${submit}>
      <div class="dialog-body">${isRead ? given(children) : !change.problem && html`<p aria-busy="true">Reading …</p>`}</div>
      <${Outcome} change=${change} />
      <div class="buttons">
        <button type="button" class="button" onClick=${cancel}>Cancel</button>
        <button type="submit" class="button ${danger ? "danger" : "primary"}" disabled=${!change.isReady}>${change.busy ? "Working …" : isRead ? given(confirm) : label}</button>
      </div>
    </form>
  <//>`;
}

/** How far a write is, or why it has not happened. @param {{ change: Change }} props */
export function Outcome({ change: { progress, problem, conflict, isEdited } }) {
  return html`${progress && html`<p role="status">${progress}</p>`}
    ${problem && html`<${Problem} error=${problem} />`}
    ${
      conflict &&
      html`<section class="conflict stack">
      <div class="problem" role="alert">
        <strong>It has changed since you opened it</strong>
        <span>${!problem && "Nothing was written. "}${isEdited && "Your input stays, and is joined with this change where both fit."}</span>
      </div>
      <${Diff} before=${conflict.before} after=${conflict.after} names=${["When you opened it", "Now"]} />
      <p><button type="button" class="button" onClick=${conflict.accept}>Go on from the present state</button></p>
    </section>`
    }`;
}

/**
 * A field of a draft.
 * @param {{ change: Change, field: string, label: string, children?: any }} props further ones are attributes; the children are a hint
 */
export function Input({ change, field, label, children, ...attributes }) {
  const input = (/** @type {{ currentTarget: HTMLInputElement }} */ { currentTarget }) => change.set({ [field]: currentTarget.value });
  return html`<label class="field">
    <span>${label}</span>
    <input value=${change.draft[field]} autocomplete="off" spellcheck=${false} ...${attributes} onInput=${input} />
    ${children && html`<small>${children}</small>`}
  </label>`;
}

/** All names that a change concerns. @param {{ of: string[] }} props */
export const Names = ({ of }) => of.length > 0 && html`<pre class="output listed" tabindex="0">${of.join("\n")}</pre>`;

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
