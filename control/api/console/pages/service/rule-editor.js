// @ts-check
// Edits a routing rule: as a form or as JSON, with a preview. The server checks the rule while it is written.

import { readOnly, token, url, write } from "../../lib/api.js";
import { html, useEffect, useErrorBoundary, useMemo, useState } from "../../lib/ui.js";
import { Action, Confirm, Problem } from "../../parts/action.js";
import { Icon } from "../../parts/icon.js";
import { saveEntry, withoutIndexes } from "./entries.js";
import { usePrerequisites } from "./prerequisites.js";
import { DefaultsForm, ResolverForm, RouterForm, SplitterForm } from "./rule-forms.js";
import { conditionOf, ENTRY_TITLES, shares, targetName, targetOf } from "./rules.js";
import { Shares } from "./shares.js";

/** @typedef {import("./rules.js").ConfigEntry} ConfigEntry */
/** @typedef {Record<string, ConfigEntry | null>} Entries by kind */

const KINDS = /** @type {Record<string, { form: any, first: object }>} */ ({
  "service-router": { form: RouterForm, first: { Routes: [{ Match: { HTTP: { PathPrefix: "/" } } }] } },
  "service-splitter": { form: SplitterForm, first: { Splits: [{ Weight: 100 }] } },
  "service-resolver": { form: ResolverForm, first: { Subsets: {} } },
  "service-defaults": { form: DefaultsForm, first: { Protocol: "http" } },
});

/** No entry has this index, so a write on condition of it is checked and then not stored. */
const NEVER = "18446744073709551615";

/** @param {{ label: string, open: () => void }} props */
export function EditButton({ label, open }) {
  return html`<button type="button" class="button small" disabled=${readOnly.value} title=${readOnly.value ? "The console is in read-only mode" : undefined} onClick=${open}>${label}</button>`;
}

/** Parses an entry as far as the forms and the preview rely on its shape. @param {string} text @returns {ConfigEntry} */
function parse(text) {
  const entry = JSON.parse(text.trim(), (_, value) => value ?? undefined);
  const isObject = (/** @type {unknown} */ value) => typeof value === "object" && !Array.isArray(value);
  if (!isObject(entry)) throw new Error("The entry must be an object.");
  for (const field of ["Routes", "Splits"]) {
    const list = entry[field] ?? [];
    if (!Array.isArray(list) || ![...list].every(isObject)) throw new Error(`${field} must be a list of objects.`);
  }
  return entry;
}

/** @param {{ kind: string, context: import("./prerequisites.js").Context, close: () => void }} props */
export function RuleEditor({ kind, context, close }) {
  const { name, all } = context;
  const Form = KINDS[kind].form;
  // The entry as it was when the dialog opened; a later change of another person is found by its index.
  const [stored] = useState(all[kind]);
  const [text, setText] = useState(() =>
    JSON.stringify(stored ? withoutIndexes(stored) : { Kind: kind, Name: name, ...KINDS[kind].first }, null, 2),
  );
  const [initial] = useState(text);
  const [asJson, setAsJson] = useState(false);
  const parsed = useMemo(() => {
    try {
      return { draft: parse(text), error: "" };
    } catch (error) {
      return { draft: null, error: /** @type {Error} */ (error).message };
    }
  }, [text]);
  const { draft } = parsed;
  const needed = usePrerequisites(draft, context);
  const isIncomplete = needed.entries.length > 0;
  const refusal = useValidation(draft, isIncomplete);

  const save = async () => {
    if (!draft) throw new Error(parsed.error);
    if (draft.Kind !== kind || draft.Name !== name) throw new Error(`Kind must stay ${kind}, and Name ${name}.`);
    const objection = await validate(draft, isIncomplete);
    if (objection) throw objection;
    const saved = [];
    try {
      for (const entry of needed.entries) {
        await saveEntry(entry, entry.ModifyIndex);
        saved.push(`${entry.Kind}/${entry.Name}`);
      }
      await saveEntry(draft, stored?.ModifyIndex);
    } catch (error) {
      if (saved.length) /** @type {Error} */ (error).message += ` (Already saved: ${saved.join(", ")}.)`;
      throw error;
    }
  };
  const remove = async () => {
    if (!(await write(url`/v1/config/${kind}/${name}?cas=${stored?.ModifyIndex ?? 0}`, undefined, "DELETE"))) {
      throw new Error("Another client has changed this rule since you opened it.");
    }
    close();
  };

  return html`<${Confirm} title="${ENTRY_TITLES[kind]} of ${name}" changed=${text !== initial || needed.isChanged} confirm="Save" done="The rule is saved. Callers follow it now." run=${save} close=${close} wide>
    <div class="tools">
      <fieldset class="choice">
        <legend>Edit as</legend>
        <label><input type="radio" name="mode" checked=${!asJson} disabled=${!draft} onChange=${() => setAsJson(false)} /><span>Form</span></label>
        <label><input type="radio" name="mode" checked=${asJson} onChange=${() => setAsJson(true)} /><span>JSON</span></label>
      </fieldset>
      ${stored && html`<${Action} label="Remove the rule" title="Remove the rule?" danger run=${remove} done="The rule is removed.">Calls to ${name} continue as if this step were not there.<//>`}
    </div>
    ${
      asJson || !draft
        ? html`<label class="field"><span class="hidden">Entry as JSON</span><textarea rows="14" spellcheck=${false} value=${text} onInput=${(/** @type {{ currentTarget: HTMLTextAreaElement }} */ event) => setText(event.currentTarget.value)} /></label>`
        : html`<${Form} entry=${draft} all=${all} change=${(/** @type {ConfigEntry} */ next) => setText(JSON.stringify(next, null, 2))} />`
    }
    ${needed.fields}
    ${parsed.error ? html`<${Problem} error=${new Error(parsed.error)} />` : refusal && html`<${Problem} error=${refusal} />`}
    ${draft && kind !== "service-defaults" && !refusal && html`<${Preview} kind=${kind} name=${name} all=${{ ...all, "service-resolver": needed.resolver, [kind]: draft }} />`}
  <//>`;
}

/**
 * Asks the server whether it would accept a rule, and returns its objection.
 * @param {ConfigEntry} draft
 * @param {boolean} isIncomplete whether prerequisites are still to be saved, so that only the rule itself can be judged
 */
async function validate(draft, isIncomplete) {
  try {
    await write(`/v1/config?cas=${NEVER}`, draft);
  } catch (error) {
    if (!(isIncomplete && String(error).includes("discovery chain"))) return /** @type {Error} */ (error);
  }
  return null;
}

/** Validates a rule once the writer pauses. @param {ConfigEntry | null} draft @param {boolean} isIncomplete */
function useValidation(draft, isIncomplete) {
  const [refusal, setRefusal] = useState(/** @type {Error | null} */ (null));
  useEffect(() => {
    if (!draft) return;
    let current = true;
    const timer = setTimeout(() => validate(draft, isIncomplete).then((found) => current && setRefusal(found)), 400);
    return () => {
      current = false;
      clearTimeout(timer);
    };
  }, [draft, isIncomplete, token.value]);
  return refusal;
}

/** @param {{ kind: string, name: string, all: Entries }} props */
function Preview(props) {
  // JSON that is still being typed can have any shape, and must not take the editor down with the preview.
  const [broken, retry] = useErrorBoundary();
  useEffect(retry, [props.all[props.kind]]);
  return broken ? html`<p class="soft">There is no preview: a field has the wrong type.</p>` : html`<${Effect} ...${props} />`;
}

/** @param {{ kind: string, name: string, all: Entries }} props */
function Effect({ kind, name, all }) {
  const resolver = all["service-resolver"];
  return html`<section class="preview">
    <h3>With this rule</h3>
    ${
      kind === "service-router" &&
      html`<ol class="rules">
      ${(all[kind]?.Routes ?? []).map(
        (/** @type {any} */ route, /** @type {number} */ at) =>
          html`<li key=${at}><span class="text">${conditionOf(route)}</span> → <strong>${targetName(targetOf(route.Destination), name)}</strong></li>`,
      )}
    </ol>`
    }
    ${
      resolver?.Redirect?.Service
        ? html`<p><${Icon} name="more" /> All calls go to ${resolver.Redirect.Service}.</p>`
        : html`<${Shares} name=${name} shares=${shares(name, all["service-splitter"], resolver)} resolver=${resolver} />`
    }
  </section>`;
}
