// @ts-check
// Writes a value: edit, look at the difference, save.

import { readOnly } from "../../lib/api.js";
import { useChange } from "../../lib/change.js";
import { base64, comparable, describe, put, readKey, text, unescaped } from "../../lib/kv.js";
import { check, FORMATS, guess } from "../../lib/syntax.js";
import { html, useEffect, useId, useState } from "../../lib/ui.js";
import { mayDiscard } from "../../lib/unsaved.js";
import { Input, Outcome } from "../../parts/action.js";
import { Diff } from "../../parts/diff.js";
import { Icon } from "../../parts/icon.js";
import { notify } from "../../parts/notice.js";
import { TextArea } from "../../parts/text-area.js";

/** @typedef {import("../../lib/kv.js").Entry} Entry */
/** @typedef {import("../../lib/syntax.js").Format} Format */
/** @typedef {import("../../lib/change.js").Change} Change */
/** @typedef {import("../../lib/change.js").Step} Step */

/** The value has one character for each byte, so that two changes merge by line whatever it contains. @param {Entry | null} entry */
const fields = (entry) => ({ value: atob(entry?.Value ?? ""), flags: String(entry?.Flags ?? 0) });

/** @param {{ name: string, current: Entry | null, close: () => void }} props `current` is the value in the cluster, as it changes */
export function Editor({ name, current, close }) {
  const change = useChange({ look: () => readKey(name), about: describe, fields });
  const [compares, setCompares] = useState(false);
  const { state: base, draft, conflict } = change;
  if (base === undefined) return html`<${Outcome} change=${change} />`;

  const save = (/** @type {Step} */ { write }) =>
    put(write, { key: name, value: btoa(draft.value), flags: draft.flags, index: base?.ModifyIndex ?? 0 });
  const submit = async (/** @type {Event} */ event) => {
    event.preventDefault();
    if (!compares) return setCompares(true);
    if (!(await change.attempt(save))) return;
    notify(`Saved ${name}`);
    close();
  };
  const isOld = !conflict && !change.busy && (current ? current.ModifyIndex > (base?.ModifyIndex ?? 0) : base);
  return html`<form class="card stack" data-change="key-edit" onSubmit=${submit}>
    ${
      isOld &&
      html`<div class="problem" role="alert">
      <strong>${current ? "This key has changed since you began" : "This key was deleted since you began"}</strong>
      <span>Your text stays. When you save, both versions are shown.</span>
    </div>`
    }
    ${compares ? html`<${Comparison} change=${change} />` : html`<${Fields} name=${name} change=${change} />`}
    <${Outcome} change=${change} />
    <footer class="actions">
      ${
        compares
          ? html`<button type="submit" class="button primary" disabled=${!change.isReady || readOnly.value} title=${readOnly.value ? "The console is in read-only mode" : undefined}>
              ${change.busy ? "Saving …" : "Save"}
            </button>
            <button type="button" class="button" disabled=${conflict} onClick=${() => setCompares(false)}>Go on editing</button>`
          : html`<button type="submit" class="button primary" disabled=${(base && !change.isEdited) || !/^\d{1,20}$/.test(draft.flags)}>Compare and save</button>`
      }
      <button type="button" class="button" onClick=${() => mayDiscard() && close()}>Cancel</button>
    </footer>
  </form>`;
}

/** @param {{ change: Change }} props */
function Comparison({ change: { state, draft } }) {
  const [before, after] = comparable(state?.Value ?? "", btoa(draft.value));
  const { flags } = fields(state);
  return html`${before === after ? html`<p>${state ? "The value stays as it is." : "The value is empty."}</p>` : html`<${Diff} before=${before} after=${after} names=${[state ? "In the cluster" : "New key", "To be saved"]} />`}
    ${flags !== draft.flags && html`<p>The flags change from ${flags} to ${draft.flags}.</p>`}`;
}

/** @param {{ name: string, change: Change }} props */
function Fields({ name, change }) {
  const id = useId();
  const [isEscaped] = useState(() => text(btoa(change.draft.value)) === null);
  const [value, setValue] = useState(() => comparable(btoa(change.draft.value))[0]);
  const [format, setFormat] = useState(() => (isEscaped ? "text" : guess(name, value)));
  const edit = (/** @type {string} */ typed) => {
    setValue(typed);
    change.set({ value: atob(isEscaped ? unescaped(typed) : base64(typed)) });
  };
  return html`${isEscaped && html`<p class="note"><${Icon} name="warning" />This value is not plain text. Here ${"\\x1b"} stands for one byte, and ${"\\\\"} for a backslash.</p>`}
    <div class="field">
      <label for=${id}><strong>Value</strong></label>
      <${TextArea} id=${id} aria-describedby="${id}-syntax" value=${value} change=${edit} />
      <${Syntax} id="${id}-syntax" format=${format} value=${value} />
    </div>
    <div class="tools">
      <label class="field">
        <span>Format</span>
        <select value=${format} onChange=${(/** @type {{ currentTarget: HTMLSelectElement }} */ event) => setFormat(/** @type {Format} */ (event.currentTarget.value))}>
          ${Object.entries(FORMATS).map(([key, label]) => html`<option key=${key} value=${key} selected=${key === format}>${label}</option>`)}
        </select>
      </label>
      <${Input} change=${change} field="flags" label="Flags" inputmode="numeric" pattern="[0-9]{1,20}" title="A number for use by programs, 0 to 18446744073709551615" />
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
