// @ts-check
// Writes a value: edit, look at the difference, save. Saves only over the value that was edited; a newer one leads to the
// conflict screen.

import { readOnly } from "../../lib/api.js";
import { put, readKey, text } from "../../lib/kv.js";
import { refresh } from "../../lib/live.js";
import { check, FORMATS, guess } from "../../lib/syntax.js";
import { html, useEffect, useId, useState } from "../../lib/ui.js";
import { mayDiscard, useUnsaved } from "../../lib/unsaved.js";
import { Problem } from "../../parts/action.js";
import { Diff } from "../../parts/diff.js";
import { Icon } from "../../parts/icon.js";
import { notify } from "../../parts/notice.js";
import { TextArea } from "../../parts/text-area.js";
import { Conflict } from "./conflict.js";
import { draftOf } from "./draft.js";

/** @typedef {import("../../lib/kv.js").Entry} Entry */
/** @typedef {import("../../lib/syntax.js").Format} Format */
/** @typedef {import("./draft.js").Draft} Draft */

/** @param {{ name: string, current: Entry | null, close: () => void }} props `current` is the value in the cluster, as it changes */
export function Editor({ name, current, close }) {
  /** The value that the draft is based on. */
  const [base, setBase] = useState(current);
  const [draft, setDraft] = useState(() => draftOf(current));
  const [format, setFormat] = useState(() => guess(name, draftOf(current).value));
  const [step, setStep] = useState(/** @type {"edit" | "compare"} */ ("edit"));
  const [theirs, setTheirs] = useState(/** @type {Entry | null | undefined} */ (undefined));
  const [problem, setProblem] = useState(/** @type {Error | null} */ (null));
  const [busy, setBusy] = useState(false);
  const before = draftOf(base);
  const isChanged = before.value !== draft.value || before.flags !== draft.flags;
  useUnsaved(isChanged);
  const cancel = () => mayDiscard() && close();

  // The flags of the page may have lost precision.
  useEffect(() => {
    if (!current || Number.isSafeInteger(current.Flags)) return;
    readKey(name).then((exact) => {
      if (!exact) return;
      setBase({ ...current, Flags: exact.Flags });
      setDraft((now) => ({ ...now, flags: String(exact.Flags) }));
    }, setProblem);
  }, []);

  const save = async () => {
    setBusy(true);
    setProblem(null);
    try {
      if (await put(name, draft.value, { flags: draft.flags, index: base?.ModifyIndex ?? 0 })) {
        refresh();
        notify(`Saved ${name}`);
        close();
        return;
      }
      setTheirs(await readKey(name));
    } catch (error) {
      setProblem(/** @type {Error} */ (error));
    }
    setBusy(false);
  };

  if (theirs !== undefined) {
    const resolve = (/** @type {Draft} */ next) => {
      setBase(theirs);
      setDraft(next);
      setTheirs(undefined);
      setStep("compare");
    };
    return html`<${Conflict} base=${draftOf(base)} mine=${draft} theirs=${theirs} resolve=${resolve} giveUp=${cancel} />`;
  }
  const isSame = base !== null && !isChanged;
  const isBinary = base !== null && text(base.Value) === null;
  const isOld = (current?.ModifyIndex ?? 0) !== (base?.ModifyIndex ?? 0);
  return html`<form
    class="card stack"
    onSubmit=${(/** @type {Event} */ event) => {
      event.preventDefault();
      if (step === "edit") setStep("compare");
      else save();
    }}
  >
    ${
      isOld &&
      html`<div class="problem" role="alert">
      <strong>${current ? "This key has changed since you began" : "This key was deleted since you began"}</strong>
      <span>Your text stays. When you save, both versions are shown.</span>
    </div>`
    }
    ${
      step === "edit"
        ? html`<${Fields} draft=${draft} change=${setDraft} format=${format} setFormat=${setFormat} isBinary=${isBinary} />`
        : html`<${Diff} before=${before.value} after=${draft.value} names=${[base ? "In the cluster" : "New key", "To be saved"]} />
          ${before.flags !== draft.flags && html`<p>The flags change from ${before.flags} to ${draft.flags}.</p>`}`
    }
    ${problem && html`<${Problem} error=${problem} />`}
    <footer class="actions">
      ${
        step === "edit"
          ? html`<button type="submit" class="button primary" disabled=${isSame || !/^\d{1,20}$/.test(draft.flags)}>Compare and save</button>`
          : html`<button type="submit" class="button primary" disabled=${busy || readOnly.value} title=${readOnly.value ? "The console is in read-only mode" : undefined}>
              ${busy ? "Saving …" : "Save"}
            </button>
            <button type="button" class="button" onClick=${() => setStep("edit")}>Go on editing</button>`
      }
      <button type="button" class="button" onClick=${cancel}>Cancel</button>
    </footer>
  </form>`;
}

/**
 * @param {{ draft: Draft, change: (draft: Draft) => void, format: Format, setFormat: (format: Format) => void, isBinary: boolean }} props
 */
function Fields({ draft, change, format, setFormat, isBinary }) {
  const id = useId();
  return html`${isBinary && html`<p class="note"><${Icon} name="warning" />The present value is binary. What you write replaces all of it.</p>`}
    <div class="field">
      <label for=${id}><strong>Value</strong></label>
      <${TextArea} id=${id} aria-describedby="${id}-syntax" value=${draft.value} change=${(/** @type {string} */ value) => change({ ...draft, value })} />
      <${Syntax} id="${id}-syntax" format=${format} value=${draft.value} />
    </div>
    <div class="tools">
      <label class="field inline">
        <span>Format</span>
        <select value=${format} onChange=${(/** @type {{ currentTarget: HTMLSelectElement }} */ event) => setFormat(/** @type {Format} */ (event.currentTarget.value))}>
          ${Object.entries(FORMATS).map(([key, label]) => html`<option key=${key} value=${key} selected=${key === format}>${label}</option>`)}
        </select>
      </label>
      <label class="field inline">
        <span>Flags</span>
        <input
          inputmode="numeric"
          pattern="[0-9]{1,20}"
          title="A number for use by programs, 0 to 18446744073709551615"
          value=${draft.flags}
          onInput=${(/** @type {{ currentTarget: HTMLInputElement }} */ event) => change({ ...draft, flags: event.currentTarget.value })}
        />
      </label>
    </div>`;
}

/** @param {{ id: string, format: Format, value: string }} props */
function Syntax({ id, format, value }) {
  const [fault, setFault] = useState(/** @type {import("../../lib/syntax.js").Fault | null} */ (null));
  useEffect(() => {
    let current = true;
    const timer = setTimeout(() => check(format, value).then((found) => current && setFault(found)), 250);
    return () => {
      current = false;
      clearTimeout(timer);
    };
  }, [format, value]);
  const fine = { json: "Valid JSON", yaml: "Valid YAML", hcl: "Quotes and brackets of the HCL fit", text: "" }[format];
  return html`<div id=${id} class="syntax" aria-live="polite">
    ${
      !value || !fine
        ? null
        : fault
          ? html`<span class="status warning"><${Icon} name="warning" />${fault.line ? `Line ${fault.line}: ` : ""}${fault.message}. It can be saved all the same.</span>`
          : html`<span class="status passing"><${Icon} name="passing" />${fine}</span>`
    }
  </div>`;
}
