// @ts-check
// Two people have changed one key: what each of them changed, and what to save.

import { merge } from "../../lib/diff.js";
import { html, useMemo, useState } from "../../lib/ui.js";
import { Diff } from "../../parts/diff.js";
import { TextArea } from "../../parts/text-area.js";
import { draftOf } from "./draft.js";

/** @typedef {import("./draft.js").Draft} Draft */

/**
 * @param {{
 *   base: Draft, mine: Draft, theirs: import("../../lib/kv.js").Entry | null,
 *   resolve: (draft: Draft) => void, giveUp: () => void
 * }} props `base` is what both began with; `theirs` is `null` if the key was deleted
 */
export function Conflict({ base, mine, theirs, resolve, giveUp }) {
  const other = draftOf(theirs);
  const merged = useMemo(() => (theirs ? merge(base.value, mine.value, other.value) : null), [base, mine, theirs]);
  const [value, setValue] = useState(merged ?? mine.value);
  const flags = mine.flags === base.flags ? other.flags : mine.flags;
  return html`<section class="card stack" aria-labelledby="conflict">
    <div class="problem" role="alert">
      <strong id="conflict">${theirs ? "The key was changed while you edited it" : "The key was deleted while you edited it"}</strong>
      <span>Nothing of yours was saved. Decide below what the key gets.</span>
    </div>
    ${
      theirs &&
      html`<h2>Their change</h2>
      <${Diff} before=${base.value} after=${other.value} names=${["What you both began with", "Theirs, in the cluster"]} />`
    }
    <h2>Your change</h2>
    <${Diff} before=${base.value} after=${mine.value} names=${["What you both began with", "Yours, not saved"]} />
    <label class="field">
      <span>${merged === null ? "Text to save" : "Text to save, with both changes"}</span>
      <${TextArea} value=${value} change=${setValue} />
      ${theirs && html`<small>${merged === null ? "Both changed the same or neighbouring lines, so this is your text. Add what you need of theirs." : "The changes are on different lines, so both fit."}</small>`}
    </label>
    <footer class="actions">
      <button type="button" class="button primary" onClick=${() => resolve({ value, flags })}>Compare with theirs and save</button>
      <button type="button" class="button" onClick=${giveUp}>${theirs ? "Keep theirs" : "Leave it deleted"}</button>
    </footer>
  </section>`;
}
