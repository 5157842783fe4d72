// @ts-check
// Edits a routing rule: as a form or as JSON, with a preview. The server checks the rule while it is written.

import { Refused, readOnly, url, write } from "../../lib/api.js";
import { html, useEffect, useMemo, useState } from "../../lib/ui.js";
import { Action, Confirm, Problem } from "../../parts/action.js";
import { Icon } from "../../parts/icon.js";
import { ResolverForm, RouterForm, SplitterForm } from "./rule-forms.js";
import { conditionOf, shares, targetName, targetOf } from "./rules.js";
import { Shares } from "./shares.js";

/** @typedef {import("./rules.js").ConfigEntry} ConfigEntry */
/** @typedef {Record<string, ConfigEntry | null>} Entries by kind */

const KINDS = /** @type {Record<string, { title: string, form: any, first: object }>} */ ({
  "service-router": { title: "Routes", form: RouterForm, first: { Routes: [{ Match: { HTTP: { PathPrefix: "/" } } }] } },
  "service-splitter": { title: "Split", form: SplitterForm, first: { Splits: [{ Weight: 100 }] } },
  "service-resolver": { title: "Instances", form: ResolverForm, first: { Subsets: {} } },
});

/** No entry has this index, so a write on condition of it is checked and then not stored. */
const NEVER = "18446744073709551615";

/** @param {{ exists: boolean, open: () => void }} props */
export function EditButton({ exists, open }) {
  return html`<button type="button" class="button small" disabled=${readOnly.value} title=${readOnly.value ? "The console is in read-only mode" : undefined} onClick=${open}>${exists ? "Edit" : "Add"}</button>`;
}

/** @param {ConfigEntry} entry */
function withoutIndexes({ CreateIndex, ModifyIndex, Hash, ...rest }) {
  return rest;
}

/** @param {{ kind: string, name: string, all: Entries, close: () => void }} props */
export function RuleEditor({ kind, name, all, close }) {
  const { title, form: Form, first } = KINDS[kind];
  // The entry as it was when the dialog opened; a later change of another person is found by its index.
  const [stored] = useState(all[kind]);
  const [text, setText] = useState(() => JSON.stringify(stored ? withoutIndexes(stored) : { Kind: kind, Name: name, ...first }, null, 2));
  const [asJson, setAsJson] = useState(false);
  const parsed = useMemo(() => {
    try {
      const value = JSON.parse(text);
      return value && typeof value === "object" ? { draft: /** @type {ConfigEntry} */ (value), error: "" } : { draft: null, error: "The entry must be an object." };
    } catch (error) {
      return { draft: null, error: /** @type {Error} */ (error).message };
    }
  }, [text]);
  const { draft } = parsed;
  const refusal = useValidation(text, draft);

  const save = async () => {
    if (!draft) throw new Error(parsed.error);
    if (draft.Kind !== kind || draft.Name !== name) throw new Error(`Kind must stay ${kind}, and Name ${name}.`);
    if (!(await write(url`/v1/config?cas=${stored?.ModifyIndex ?? 0}`, draft))) {
      throw new Error("Another client has changed this rule since you opened it. Close this dialog to see the change, then edit again.");
    }
  };
  const remove = async () => {
    if (!(await write(url`/v1/config/${kind}/${name}?cas=${stored?.ModifyIndex ?? 0}`, undefined, "DELETE"))) {
      throw new Error("Another client has changed this rule since you opened it.");
    }
    close();
  };

  return html`<${Confirm} title="${title} of ${name}" confirm="Save" done="The rule is saved. Callers follow it now." run=${save} close=${close} wide>
    <div class="tools">
      <fieldset class="choice">
        <legend>Edit as</legend>
        <label><input type="radio" name="mode" checked=${!asJson} disabled=${!draft} onChange=${() => setAsJson(false)} /><span>Form</span></label>
        <label><input type="radio" name="mode" checked=${asJson} onChange=${() => setAsJson(true)} /><span>JSON</span></label>
      </fieldset>
      ${stored && html`<${Action} label="Remove the rule" title="Remove the rule?" danger run=${remove} done="The rule is removed.">Calls to ${name} continue as if this step were not there.<//>`}
    </div>
    ${asJson || !draft
      ? html`<label class="field"><span class="hidden">Entry as JSON</span><textarea rows="14" spellcheck=${false} value=${text} onInput=${(/** @type {{ currentTarget: HTMLTextAreaElement }} */ event) => setText(event.currentTarget.value)} /></label>`
      : html`<${Form} entry=${draft} all=${all} change=${(/** @type {ConfigEntry} */ next) => setText(JSON.stringify(next, null, 2))} />`}
    ${parsed.error ? html`<${Problem} error=${new Error(parsed.error)} />` : refusal && html`<${Problem} error=${refusal} />`}
    ${draft && !parsed.error && !refusal && html`<${Preview} kind=${kind} name=${name} all=${{ ...all, [kind]: draft }} />`}
  <//>`;
}

/**
 * Asks the server whether it would accept a rule, once the writer pauses.
 * @param {string} text
 * @param {ConfigEntry | null} draft
 */
function useValidation(text, draft) {
  const [refusal, setRefusal] = useState(/** @type {Error | null} */ (null));
  useEffect(() => {
    if (!draft) return;
    let current = true;
    const timer = setTimeout(() => {
      write(`/v1/config?cas=${NEVER}`, draft).then(
        () => current && setRefusal(null),
        (error) => current && setRefusal(error instanceof Refused ? error : null),
      );
    }, 400);
    return () => {
      current = false;
      clearTimeout(timer);
    };
  }, [text]);
  return refusal;
}

/** @param {{ kind: string, name: string, all: Entries }} props */
function Preview({ kind, name, all }) {
  const resolver = all["service-resolver"];
  return html`<section class="preview">
    <h3>With this rule</h3>
    ${kind === "service-router" &&
    html`<ol class="rules">
      ${(all[kind]?.Routes ?? []).map(
        (/** @type {any} */ route, /** @type {number} */ at) =>
          html`<li key=${at}><span class="text">${conditionOf(route)}</span> → <strong>${targetName(targetOf(route.Destination), name)}</strong></li>`,
      )}
    </ol>`}
    ${resolver?.Redirect?.Service
      ? html`<p><${Icon} name="more" /> All calls go to ${resolver.Redirect.Service}.</p>`
      : html`<${Shares} name=${name} shares=${shares(name, all["service-splitter"], resolver)} resolver=${resolver} />`}
  </section>`;
}
