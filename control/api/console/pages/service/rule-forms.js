// @ts-check
// Forms for the usual fields of routing rules. What a form does not show stays in the entry.

import { html, useId, useState } from "../../lib/ui.js";

/** @typedef {import("./rules.js").ConfigEntry} ConfigEntry */
/** @typedef {{ entry: ConfigEntry, all: Record<string, ConfigEntry | null>, proposed: string[], change: (entry: ConfigEntry) => void }} FormProps */
/** @typedef {{ currentTarget: HTMLInputElement | HTMLSelectElement }} Changed */

/**
 * A copy with one field changed; an empty value removes it.
 * @param {any} object
 * @param {string} field
 * @param {any} value
 */
function set(object, field, value) {
  const next = { ...object, [field]: value };
  if (value === "" || value === undefined || value === false) delete next[field];
  return next;
}

/** @param {object} object */
const nonEmpty = (object) => (Object.keys(object).length ? object : undefined);

/**
 * @template T
 * @param {T[]} list @param {number} at @param {T} value
 */
const replace = (list, at, value) => list.map((old, place) => (place === at ? value : old));
/**
 * @template T
 * @param {T[]} list @param {number} at
 */
const without = (list, at) => list.filter((_, place) => place !== at);

/**
 * @param {{
 *   label: string, value: any, change: (value: string) => void, type?: string, hint?: string, refuse?: (value: string) => string
 * }} props further ones are attributes. `refuse` says why the entry cannot hold a text, which then stays in the field and blocks the save
 */
export function Field({ label, value, change, type = "text", hint, refuse, ...attributes }) {
  const [refused, setRefused] = useState(/** @type {string | null} */ (null));
  const input = (/** @type {Changed} */ { currentTarget }) => {
    const fault = refuse?.(currentTarget.value) ?? "";
    currentTarget.setCustomValidity(fault);
    setRefused(fault ? currentTarget.value : null);
    if (!fault) change(currentTarget.value);
  };
  return html`<label class="field">
    <span>${label}</span>
    <input type=${type} value=${refused ?? value ?? ""} placeholder=${hint} min=${type === "number" ? 0 : undefined} spellcheck=${false} ...${attributes} onInput=${input} />
  </label>`;
}

/** The protocols that have requests to route. */
export const HTTP_PROTOCOLS = ["http", "http2", "grpc"];

/** @param {{ value: string, choices: string[], change: (value: string) => void }} props */
export function Protocol({ value, choices, change }) {
  return html`<label class="field">
    <span>Protocol</span>
    <select value=${value} onChange=${(/** @type {Changed} */ event) => change(event.currentTarget.value)}>
      ${choices.map((choice) => html`<option key=${choice} value=${choice}>${choice || "default of the cluster"}</option>`)}
    </select>
  </label>`;
}

/** @param {FormProps} props */
export function DefaultsForm({ entry, change }) {
  return html`<${Protocol} value=${entry.Protocol ?? ""} choices=${["", "tcp", ...HTTP_PROTOCOLS]} change=${(/** @type {string} */ text) => change(set(entry, "Protocol", text))} />
    <p class="soft">Routes and splits need http, http2 or grpc. Edit the other fields of <code>service-defaults</code> as JSON.</p>`;
}

/** @param {{ label: string, click: () => void }} props */
function Remove({ label, click }) {
  return html`<button type="button" class="button small" aria-label=${label} onClick=${click}>Remove</button>`;
}

/** The subsets that exist, and those that would be saved with the rule. @param {FormProps["all"]} all @param {string[]} proposed */
const subsetNames = (all, proposed) => [...new Set([...Object.keys(all["service-resolver"]?.Subsets ?? {}), ...proposed])];

/** The names of the subsets, as suggestions. @param {{ id: string, all: FormProps["all"], proposed?: string[] }} props */
function SubsetNames({ id, all, proposed = [] }) {
  return html`<datalist id=${id}>${subsetNames(all, proposed).map((name) => html`<option key=${name} value=${name} />`)}</datalist>`;
}

/** @param {FormProps} props */
export function SplitterForm({ entry, all, proposed, change }) {
  const id = useId();
  const splits = entry.Splits ?? [];
  const update = (/** @type {any[]} */ Splits) => change({ ...entry, Splits });
  // With two targets, one weight gives the other.
  const weigh = (/** @type {number} */ at, /** @type {string} */ text) => {
    const Weight = Math.min(100, Math.max(0, Number(text) || 0));
    const changed = replace(splits, at, { ...splits[at], Weight });
    if (changed.length === 2) changed[1 - at] = { ...changed[1 - at], Weight: Math.round((100 - Weight) * 100) / 100 };
    update(changed);
  };
  // A subset takes the place of a target without one, which has its instances too.
  const use = (/** @type {string} */ ServiceSubset) => {
    const at = splits.findIndex((/** @type {any} */ split) => !split.Service && !split.ServiceSubset);
    update(
      at < 0 || all["service-resolver"]?.DefaultSubset
        ? [...splits, { Weight: 0, ServiceSubset }]
        : replace(splits, at, { ...splits[at], ServiceSubset }),
    );
  };
  const unused = subsetNames(all, proposed).filter((name) => !splits.some((/** @type {any} */ split) => split.ServiceSubset === name));
  return html`<div class="form-rows">
    <${SubsetNames} id=${id} all=${all} proposed=${proposed} />
    ${unused.length > 0 && html`<p>Subsets to split between: ${unused.slice(0, 12).map((name) => html`<button key=${name} type="button" class="button small" onClick=${() => use(name)}>Use ${name}</button> `)}</p>`}
    ${splits.map(
      (/** @type {any} */ split, /** @type {number} */ at) => html`<div key=${at} class="form-row">
        <${Field} label="Percent" type="number" step="0.01" value=${split.Weight} change=${(/** @type {string} */ text) => weigh(at, text)} />
        <${Field} label="Subset" value=${split.ServiceSubset} hint="default" list=${id} change=${(/** @type {string} */ text) => update(replace(splits, at, set(split, "ServiceSubset", text)))} />
        <${Field} label="Service" value=${split.Service} hint=${entry.Name} change=${(/** @type {string} */ text) => update(replace(splits, at, set(split, "Service", text)))} />
        <${Remove} label="Remove target ${at + 1}" click=${() => update(without(splits, at))} />
      </div>`,
    )}
    <button type="button" class="button small" onClick=${() => update([...splits, { Weight: Math.max(0, 100 - splits.reduce((/** @type {number} */ sum, /** @type {any} */ { Weight }) => sum + Weight, 0)) }])}>Add a target</button>
  </div>`;
}

/** @param {FormProps} props */
export function ResolverForm({ entry, all, change }) {
  const id = useId();
  const subsets = Object.entries(entry.Subsets ?? {});
  const update = (/** @type {[string, any][]} */ next) => change({ ...entry, Subsets: Object.fromEntries(next) });
  const isTaken = (/** @type {string} */ name) => subsets.some(([other]) => other === name);
  let unused = subsets.length + 1;
  while (isTaken(`v${unused}`)) unused++;
  return html`<div class="form-rows">
    <${SubsetNames} id=${id} all=${{ ...all, "service-resolver": entry }} />
    ${subsets.map(
      ([name, subset], at) => html`<div key=${at} class="form-row">
        <${Field} label="Subset" value=${name} refuse=${(/** @type {string} */ text) => (text !== name && isTaken(text) ? "Another subset has this name." : "")} change=${(/** @type {string} */ text) => update(replace(subsets, at, [text, subset]))} />
        <div class="grow"><${Field} label="Instances where" value=${subset.Filter} hint="Service.Meta.version == v2" change=${(/** @type {string} */ text) => update(replace(subsets, at, [name, set(subset, "Filter", text)]))} /></div>
        <label class="check"><input type="checkbox" checked=${subset.OnlyPassing} onChange=${(/** @type {{ currentTarget: HTMLInputElement }} */ event) => update(replace(subsets, at, [name, set(subset, "OnlyPassing", event.currentTarget.checked)]))} /><span>only passing</span></label>
        <${Remove} label="Remove subset ${name}" click=${() => update(without(subsets, at))} />
      </div>`,
    )}
    <button type="button" class="button small" onClick=${() => update([...subsets, [`v${unused}`, { Filter: `Service.Meta.version == v${unused}` }]])}>Add a subset</button>
    <div class="form-row">
      <${Field} label="Default subset" value=${entry.DefaultSubset} hint="all instances" list=${id} change=${(/** @type {string} */ text) => change(set(entry, "DefaultSubset", text))} />
      <${Field} label="Send all calls to another service" value=${entry.Redirect?.Service} hint="no" change=${(/** @type {string} */ text) => change(set(entry, "Redirect", nonEmpty(set(entry.Redirect, "Service", text))))} />
      <${Field} label="Without a usable instance, call" value=${entry.Failover?.["*"]?.Service} hint="nothing" change=${(/** @type {string} */ text) => change(set(entry, "Failover", set(entry.Failover, "*", nonEmpty(set(entry.Failover?.["*"], "Service", text)))))} />
    </div>
  </div>`;
}

const PATHS = { PathPrefix: "begins with", PathExact: "is", PathRegex: "matches" };

/** @param {FormProps} props */
export function RouterForm({ entry, all, proposed, change }) {
  const id = useId();
  const routes = entry.Routes ?? [];
  const update = (/** @type {any[]} */ Routes) => change({ ...entry, Routes });
  return html`<div class="form-rows">
    <${SubsetNames} id=${id} all=${all} proposed=${proposed} />
    ${routes.map((/** @type {any} */ route, /** @type {number} */ at) => {
      const http = route.Match?.HTTP ?? {};
      const to = route.Destination ?? {};
      const path = Object.keys(PATHS).find((kind) => http[kind] !== undefined) ?? "PathPrefix";
      const match = (/** @type {any} */ HTTP) =>
        update(replace(routes, at, set(route, "Match", Object.keys(HTTP).length ? { HTTP } : undefined)));
      const send = (/** @type {string} */ field, /** @type {any} */ value) => {
        const Destination = set(to, field, value);
        update(replace(routes, at, set(route, "Destination", nonEmpty(Destination))));
      };
      const [header, ...further] = http.Header ?? [];
      const ask = (/** @type {any} */ test) =>
        match(set(http, "Header", nonEmpty(test.Name || !test.Present ? [test, ...further] : further)));
      return html`<fieldset key=${at} class="form-route">
        <legend>Route ${at + 1}</legend>
        <div class="form-row">
          <label class="field"><span>The path</span><select value=${path} onChange=${(/** @type {Changed} */ event) => match(set(set(http, path, ""), event.currentTarget.value, http[path] || "/"))}>
            ${Object.entries(PATHS).map(([kind, word]) => html`<option key=${kind} value=${kind}>${word}</option>`)}
          </select></label>
          <${Field} label="Path" value=${http[path]} hint="any" change=${(/** @type {string} */ text) => match(set(http, path, text))} />
          <${Field} label="Header" required=${Boolean(header)} value=${header?.Name} hint="any" change=${(/** @type {string} */ text) => ask({ ...(header ?? { Present: true }), Name: text })} />
          <${Field} label="Value of the header" value=${header?.Exact} hint="any" change=${(/** @type {string} */ text) => ask({ Name: header?.Name, Invert: header?.Invert, ...(text ? { Exact: text } : { Present: true }) })} />
        </div>
        <div class="form-row">
          <${Field} label="Service" value=${to.Service} hint=${entry.Name} change=${(/** @type {string} */ text) => send("Service", text)} />
          <${Field} label="Subset" value=${to.ServiceSubset} hint="default" list=${id} change=${(/** @type {string} */ text) => send("ServiceSubset", text)} />
          <${Field} label="Timeout" value=${to.RequestTimeout} hint="15s" change=${(/** @type {string} */ text) => send("RequestTimeout", text)} />
          <${Field} label="Retries" type="number" value=${to.NumRetries} hint="0" change=${(/** @type {string} */ text) => send("NumRetries", Number(text) || undefined)} />
          <${Remove} label="Remove route ${at + 1}" click=${() => update(without(routes, at))} />
        </div>
      </fieldset>`;
    })}
    <button type="button" class="button small" onClick=${() => update([...routes, { Match: { HTTP: { PathPrefix: "/" } } }])}>Add a route</button>
  </div>`;
}
