// @ts-check
// Edits a routing rule: as a form or as JSON, with a preview. The server checks the rule while it is written.

import { get, send, token, url } from "../../lib/api.js";
import { html, useEffect, useErrorBoundary, useMemo, useState } from "../../lib/ui.js";
import { Action, closeDialogs, Names, Problem } from "../../parts/action.js";
import { Diff } from "../../parts/diff.js";
import { Icon } from "../../parts/icon.js";
import { entryOf, withoutIndexes } from "./entries.js";
import { Overlaps } from "./overlap.js";
import { prerequisites } from "./prerequisites.js";
import { DefaultsForm, ResolverForm, RouterForm, SplitterForm } from "./rule-forms.js";
import { conditionOf, ENTRY_TITLES, shares, targetName, targetOf } from "./rules.js";
import { Shares } from "./shares.js";
import { proposeNames } from "./subsets.js";

/** @typedef {import("../../lib/change.js").Change} Change */
/** @typedef {import("../../lib/change.js").Step} Step */
/** @typedef {import("./prerequisites.js").Context} Context */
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

/** @param {ConfigEntry | null} entry */
const asJson = (entry) => (entry ? JSON.stringify(withoutIndexes(entry), null, 2) : "");

/** Reads all that the rules of a service depend on. @param {string} name @param {Context["instances"]} instances @returns {Promise<Context>} */
async function readContext(name, instances) {
  const kinds = Object.keys(KINDS);
  const [global, ...lists] = await Promise.all(["proxy-defaults", ...kinds].map((kind) => get(url`/v1/config/${kind}`)));
  const defaults = lists[kinds.indexOf("service-defaults")];
  const protocolOf = (/** @type {string} */ service) =>
    entryOf(defaults, service)?.Protocol || entryOf(global, "global")?.Config?.protocol || "tcp";
  return { name, all: Object.fromEntries(kinds.map((kind, at) => [kind, entryOf(lists[at], name)])), defaults, protocolOf, instances };
}

/** @param {{ label: string, kind: string, name: string, instances: Context["instances"] }} props */
export function EditRule({ label, kind, name, instances }) {
  const save = async (/** @type {Step} */ step) => {
    const rule = parse(step.draft.text);
    if (rule.Kind !== kind || rule.Name !== (step.state.all[kind]?.Name ?? name))
      throw new Error(`Kind must stay ${kind}, and Name ${name}.`);
    const needed = prerequisites(rule, step.state, step).entries;
    const objection = await validate(rule, needed.length > 0);
    if (objection) throw objection;

    /** @type {string[]} */
    const saved = [];
    for (const entry of [...needed, { ...rule, ModifyIndex: step.state.all[kind]?.ModifyIndex }]) {
      await step.write(`/v1/config?cas=${entry.ModifyIndex ?? 0}`, withoutIndexes(entry)).catch((error) => {
        throw saved.length ? new Error(`${error.message} (Already saved: ${saved.join(", ")}.)`) : error;
      });
      saved.push(`${entry.Kind}/${entry.Name}`);
    }
  };
  return html`<${Action}
    name="rule-edit"
    label=${label}
    kind="small"
    wide
    title="${ENTRY_TITLES[kind]} of ${name}"
    confirm="Save"
    look=${() => readContext(name, instances)}
    about=${(/** @type {Context} */ { all }) => Object.values(all).map(asJson).filter(Boolean).join("\n")}
    fields=${(/** @type {Context} */ { all }) => ({ text: asJson(all[kind] ?? { Kind: kind, Name: name, ...KINDS[kind].first }), protocol: "" })}
    run=${save}
    done="The rule is saved. Callers follow it now."
  >
    ${(/** @type {Change} */ change) => html`<${Editor} kind=${kind} change=${change} />`}
  <//>`;
}

/** @param {{ kind: string, name: string }} props */
function Remove({ kind, name }) {
  const path = url`/v1/config/${kind}/${name}`;
  const run = async (/** @type {Step} */ { write, state }) => {
    await write(`${path}?cas=${state.ModifyIndex}`, undefined, "DELETE");
    closeDialogs();
  };
  return html`<${Action} name="rule-remove" label="Remove the rule" title="Remove the rule?" danger look=${() => get(path)} about=${asJson} run=${run} done="The rule is removed.">
    ${(/** @type {Change} */ { state }) => html`<p>Calls to ${name} continue as if this step were not there.</p><${Names} of=${[asJson(state)]} />`}
  <//>`;
}

/** @param {{ kind: string, change: Change }} props */
function Editor({ kind, change }) {
  /** @type {Context} */
  const { name, all, instances } = change.state;
  const { text } = change.draft;
  const Form = KINDS[kind].form;
  const [isJson, setJson] = useState(false);
  const { rule, error } = useMemo(() => {
    try {
      return { rule: parse(text), error: null };
    } catch (error) {
      return { rule: null, error };
    }
  }, [text]);
  const needed = prerequisites(rule, change.state, change);
  const refusal = useValidation(rule, needed.entries.length > 0);

  return html`<div class="tools">
      <fieldset class="choice">
        <legend>Edit as</legend>
        <label><input type="radio" name="mode" checked=${!isJson} disabled=${!rule} onChange=${() => setJson(false)} /><span>Form</span></label>
        <label><input type="radio" name="mode" checked=${isJson} onChange=${() => setJson(true)} /><span>JSON</span></label>
      </fieldset>
      ${all[kind] && html`<${Remove} kind=${kind} name=${name} />`}
    </div>
    ${
      isJson || !rule
        ? html`<label class="field"><span class="hidden">Entry as JSON</span><textarea rows="14" spellcheck=${false} value=${text} onInput=${(/** @type {{ currentTarget: HTMLTextAreaElement }} */ event) => change.set({ text: event.currentTarget.value })} /></label>`
        : html`<${Form} entry=${rule} all=${all} proposed=${proposeNames(instances)} change=${(/** @type {ConfigEntry} */ next) => change.set({ text: asJson(next) })} />`
    }
    ${needed.fields}
    ${(error || refusal) && html`<${Problem} error=${error ?? refusal} />`}
    ${rule && kind !== "service-defaults" && !refusal && html`<${Preview} kind=${kind} name=${name} all=${{ ...all, "service-resolver": needed.resolver, [kind]: rule }} />`}
    ${rule && all[kind] && change.isEdited && html`<${Diff} before=${asJson(all[kind])} after=${asJson(rule)} names=${["In effect", "To be saved"]} />`}`;
}

/**
 * Asks the server whether it would accept a rule, and returns its objection.
 * @param {ConfigEntry} draft
 * @param {boolean} isIncomplete whether prerequisites are still to be saved, so that only the rule itself can be judged
 */
async function validate(draft, isIncomplete) {
  try {
    await send("PUT", `/v1/config?cas=${NEVER}`, { body: draft });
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
        : html`<${Shares} name=${name} shares=${shares(name, all["service-splitter"], resolver)} resolver=${resolver} />
          <${Overlaps} name=${name} shares=${shares(name, all["service-splitter"], resolver)} resolver=${resolver} />`
    }
  </section>`;
}
