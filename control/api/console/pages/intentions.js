// @ts-check
// Intentions: which service may call which.

import { get, url } from "../lib/api.js";
import { byName, count } from "../lib/format.js";
import { useData } from "../lib/live.js";
import { link, useQuery } from "../lib/router.js";
import { html, useEffect, useId, useState } from "../lib/ui.js";
import { Action, Dialog, Input, Names } from "../parts/action.js";
import { Diff } from "../parts/diff.js";
import { Gaps, isOpen, useEnforcement } from "../parts/enforcement.js";
import { Code, Empty, Filter, Heading, IfReadable, Show } from "../parts/page.js";
import { StatusBadge } from "../parts/status.js";
import { Table } from "../parts/table.js";
import { conditionOf } from "./service/rules.js";

/**
 * @typedef {{
 *   SourceName: string, DestinationName: string, Action?: string, Permissions?: Permission[], Description?: string, Precedence?: number,
 *   ID?: string, Meta?: object, ModifyIndex?: number
 * }} Intention
 */
/** @typedef {{ Action: string, HTTP?: Record<string, unknown>, JWT?: object }} Permission */
/** @typedef {import("../lib/change.js").Change} Change */
/** @typedef {import("../lib/change.js").Step} Step */

/** @type {import("../lib/live.js").Topic[]} */
const TOPICS = [["config", "service-intentions"]];

/** @param {string} name */
const shown = (name) => (name === "*" ? "All services" : name);
const exact = (/** @type {string} */ source, /** @type {string} */ destination) =>
  url`/v1/connect/intentions/exact?source=${source}&destination=${destination}`;

/** The first rule of a denied caller that has rules. An intention has an action or rules, so the action would replace them. */
const DENY_ALL = { Action: "deny", HTTP: { PathRegex: ".*" } };

/** @param {Intention} intention */
const isSuspended = ({ Permissions = [] }) => Permissions.length > 1 && JSON.stringify(Permissions[0]) === JSON.stringify(DENY_ALL);

/** `allow` or `deny`; nothing if that depends on the request. @param {Intention} intention */
export const actionOf = (intention) => (isSuspended(intention) ? "deny" : intention.Action);

/** An intention after its caller is allowed or denied, with all its rules. @param {Intention} intention @param {string} Action */
function decided(intention, Action) {
  if (!intention.Permissions) return { ...intention, Action };
  const own = intention.Permissions.slice(Number(isSuspended(intention)));
  return { ...intention, Permissions: Action === "deny" ? [DENY_ALL, ...own] : own };
}

/** @param {Intention} [intention] */
function describe(intention) {
  if (!intention) return "No intention";
  const { SourceName, DestinationName, Action, Permissions, Description } = intention;
  const rules = (Permissions ?? []).map(
    ({ Action, HTTP, JWT }) => `  ${conditionOf({ Match: { HTTP } })}${JWT ? ", with a JWT" : ""}: ${Action}`,
  );
  const head = `${shown(SourceName)} → ${shown(DestinationName)}: ${Action ?? "the first rule that fits, else the default of the cluster"}`;
  return [head, ...rules, ...(Description ? [`Description: ${Description}`] : [])].join("\n");
}

/** @param {string} one @param {string} other */
const isSame = (one, other) => one.toLowerCase() === other.toLowerCase();

/** The intentions of one service share their index. @param {Intention[]} all @param {Partial<Intention>} ends */
function among(all, { SourceName = "", DestinationName = "" }) {
  const entry = all.filter((one) => isSame(one.DestinationName, DestinationName));
  return { entry, old: entry.find((one) => isSame(one.SourceName, SourceName)), index: entry[0]?.ModifyIndex ?? 0 };
}

/** @param {Intention} [ends] by default those in the fields */
const subject = (ends) => ({
  look: () => get("/v1/connect/intentions"),
  about: (/** @type {Intention[]} */ all, /** @type {Intention} */ draft) =>
    among(all, ends ?? draft)
      .entry.map(describe)
      .join("\n") || describe(),
});

/** @param {Step} step @param {Intention} intention */
function save({ write, state }, intention) {
  const { ID, SourceName, DestinationName, Action, Permissions, Description, Meta } = intention;
  // A write by the names would drop the id and the metadata.
  const path = ID ? url`/v1/connect/intentions/${ID}?` : `${exact(SourceName, DestinationName)}&`;
  return write(`${path}cas=${among(state, intention).index}`, { Action, Permissions, Description, Meta });
}

/** @param {{ old?: Intention, next: Intention }} props */
function Effect({ old, next }) {
  return html`<${Diff} before=${describe(old)} after=${describe(next)} names=${["In effect", "To be saved"]} />
    ${next.Permissions && html`<p>The rules of this caller stay. ${isSuspended(next) ? "A first rule denies all calls until you press Allow." : "To allow all its calls, delete the intention first."}</p>`}`;
}

export default function Intentions() {
  const data = useData("/v1/connect/intentions", TOPICS);
  const [search, setSearch] = useQuery("q");
  const by = (/** @type {"SourceName" | "DestinationName"} */ field) => (/** @type {Intention} */ a, /** @type {Intention} */ b) =>
    byName(a[field], b[field]);
  const columns = [
    {
      key: "source",
      label: "Caller",
      cell: (/** @type {Intention} */ { SourceName }) => html`<strong>${shown(SourceName)}</strong>`,
      order: by("SourceName"),
    },
    {
      key: "action",
      label: "May call",
      width: "8rem",
      cell: (/** @type {Intention} */ intention) => html`<${Verdict} intention=${intention} />`,
      order: (/** @type {Intention} */ a, /** @type {Intention} */ b) => byName(a.Action ?? "", b.Action ?? ""),
    },
    {
      key: "destination",
      label: "Service",
      cell: (/** @type {Intention} */ { DestinationName: name }) =>
        name === "*" ? shown(name) : html`<a href=${link`services/${name}`}>${name}</a>`,
      order: by("DestinationName"),
    },
    {
      key: "about",
      label: "Description",
      kind: /** @type {const} */ ("medium"),
      cell: (/** @type {Intention} */ { Description }) => Description,
    },
    {
      key: "actions",
      label: "Actions",
      width: "10rem",
      cell: (/** @type {Intention} */ intention) =>
        html`<div class="actions nowrap"><${Decide} intention=${intention} /><${Remove} intention=${intention} /></div>`,
    },
  ];
  return html`<${Heading} title="Intentions"><${Create} /><//>
    <div class="stack">
      <${Gaps} service="*" />
      <${Show} data=${data} what="the intentions">
        ${(/** @type {Intention[]} */ intentions) => {
          if (!intentions.length) {
            return html`<${IfReadable} what="intentions" needs=${["intention"]}><${Empty} icon="intentions" title="There are no intentions">
              <p>In the service mesh, an intention allows or denies calls from one service to another.</p>
              <${Code} label="Command line" text="callboard intention create -deny '*' db" />
            <//><//>`;
          }
          const fits = (/** @type {Intention} */ { SourceName, DestinationName, Description = "" }) =>
            `${SourceName} ${DestinationName} ${Description}`.toLowerCase().includes(search.toLowerCase());
          const found = intentions.filter(fits);
          return html`<div>
            <div class="tools">
              <${Filter} value=${search} change=${setSearch} hint="Caller or service" label="Filter the intentions" />
              <span class="soft">${count(found.length, "intention")}</span>
            </div>
            <div class="sideways"><${Table} label="Intentions" rows=${found} columns=${columns} rowKey=${(/** @type {Intention} */ { SourceName, DestinationName }) => JSON.stringify([SourceName, DestinationName])} /></div>
          </div>`;
        }}
      <//>
      <${Test} />
    </div>`;
}

/** @param {{ intention: Intention }} props */
function Verdict({ intention }) {
  const [isOpen, setOpen] = useState(false);
  const action = actionOf(intention);
  const close = () => setOpen(false);
  if (action) return html`<${StatusBadge} status=${action === "allow" ? "passing" : "critical"}>${action === "allow" ? "Yes" : "No"}<//>`;
  return html`<button type="button" class="button small" onClick=${() => setOpen(true)}>${count(intention.Permissions?.length ?? 0, "rule")}</button>
    ${
      isOpen &&
      html`<${Dialog} title="Rules for single requests" close=${close}>
      <${Names} of=${[describe(intention)]} />
      <div class="buttons"><button type="button" class="button" onClick=${close}>Close</button></div>
    <//>`
    }`;
}

/** @param {{ label: string, value: string, change: (value: string) => void }} props */
function Service({ label, value, change }) {
  const { value: services } = useData("/v1/catalog/services?stale", [["service"]]);
  const id = useId();
  return html`<label class="field">
    <span>${label}</span>
    <input list=${id} value=${value} placeholder="Name, or * for all" autocomplete="off" spellcheck=${false} onInput=${(/** @type {{ currentTarget: HTMLInputElement }} */ { currentTarget }) => change(currentTarget.value.trim())} />
    <datalist id=${id}>${Object.keys(services ?? {}).map((name) => html`<option key=${name} value=${name} />`)}</datalist>
  </label>`;
}

/** What the fields of a new intention replace, and by what. @param {{ state: Intention[], draft: any }} change */
function created({ state, draft }) {
  const { old } = among(state, draft);
  return { old, next: decided({ ...draft, ...old, Action: undefined, Description: draft.Description || old?.Description }, draft.Action) };
}

function Create() {
  const fields = () => ({ SourceName: "", DestinationName: "", Action: "allow", Description: "" });
  const run = (/** @type {Step} */ step) => {
    if (!step.draft.SourceName || !step.draft.DestinationName) throw new Error("Name the caller and the service.");
    return save(step, created(step).next);
  };
  return html`<${Action} name="intention-create" label="New intention" kind="primary" title="New intention" confirm="Save" ...${subject()} fields=${fields} run=${run} done="The intention applies">
    ${(
      /** @type {Change} */ change,
    ) => html`<${Service} label="Caller" value=${change.draft.SourceName} change=${(/** @type {string} */ SourceName) => change.set({ SourceName })} />
      <fieldset class="choice">
        <legend>May the caller call the service?</legend>
        ${["allow", "deny"].map(
          (Action) => html`<label key=${Action}>
            <input type="radio" name="action" checked=${change.draft.Action === Action} onChange=${() => change.set({ Action })} /><span>${Action === "allow" ? "May call" : "May not call"}</span>
          </label>`,
        )}
      </fieldset>
      <${Service} label="Service" value=${change.draft.DestinationName} change=${(/** @type {string} */ DestinationName) => change.set({ DestinationName })} />
      <${Input} change=${change} field="Description" label="Description" />
      ${created(change).old && html`<p><strong>These two have an intention already.</strong></p><${Effect} ...${created(change)} />`}
      <p class="soft">An intention with names counts before one for all services. New connections follow it at once.</p>`}
  <//>`;
}

/** @param {{ intention: Intention }} props */
function Decide({ intention }) {
  const { SourceName, DestinationName } = intention;
  const [action, label] = actionOf(intention) === "deny" ? ["allow", "Allow"] : ["deny", "Deny"];
  const effect = (/** @type {Intention[]} */ all) => {
    const { old } = among(all, intention);
    return { old, next: decided(old ?? { SourceName, DestinationName }, action) };
  };
  return html`<${Action}
    name="intention-decide"
    label=${label}
    kind="small"
    wide
    title="${label} calls from ${shown(SourceName)} to ${shown(DestinationName)}"
    ...${subject(intention)}
    run=${(/** @type {Step} */ step) => save(step, effect(step.state).next)}
    done="The intention applies"
  >
    ${(/** @type {Change} */ { state }) => html`<${Effect} ...${effect(state)} /><p>New connections follow this at once.</p>`}
  <//>`;
}

/** @param {{ intention: Intention }} props */
function Remove({ intention }) {
  const { SourceName, DestinationName } = intention;
  const run = (/** @type {Step} */ { write, state }) =>
    write(`${exact(SourceName, DestinationName)}&cas=${among(state, intention).index}`, undefined, "DELETE");
  return html`<${Action} name="intention-delete" label="Delete" kind="small" danger title="Delete this intention" ...${subject(intention)} run=${run} done="The intention was deleted">
    ${(/** @type {Change} */ { state }) => html`<${Names} of=${[describe(among(state, intention).old)]} />
      <p>For calls from ${shown(SourceName)} to ${shown(DestinationName)}, the next intention that fits counts, or the default of the cluster.</p>`}
  <//>`;
}

/** Answers which intention counts. */
function Test() {
  const [source, setSource] = useState("");
  const [destination, setDestination] = useState("");
  const [answer, setAnswer] = useState(/** @type {boolean | string | null} */ (null));
  const { value: intentions } = useData("/v1/connect/intentions", TOPICS);
  const getsThrough = useEnforcement(answer === false ? destination : null).some(isOpen);
  const verdict = answer ? "Yes, it may" : getsThrough ? "No, but the service does not enforce it" : "No, it may not";
  // The server's answer is about connections, and is "no" for every intention with rules. The list is in the order of precedence.
  const fits = (/** @type {string} */ given, /** @type {string} */ name) => given === "*" || isSame(given, name);
  /** @type {Intention | undefined} */
  const first = intentions?.find((/** @type {Intention} */ one) => fits(one.SourceName, source) && fits(one.DestinationName, destination));
  const depends = answer === false && first && !actionOf(first);
  useEffect(() => {
    setAnswer(null);
    if (!source || !destination) return;
    const abort = new AbortController();
    const timer = setTimeout(() => {
      get(url`/v1/connect/intentions/check?source=${source}&destination=${destination}`, abort.signal).then(
        ({ Allowed }) => setAnswer(Allowed),
        (error) => abort.signal.aborted || setAnswer(error.message),
      );
    }, 200);
    return () => {
      clearTimeout(timer);
      abort.abort();
    };
  }, [source, destination, intentions]);
  return html`<section class="card">
    <h2>May one service call another?</h2>
    <div class="tools">
      <${Service} label="Caller" value=${source} change=${setSource} />
      <${Service} label="Service" value=${destination} change=${setDestination} />
      <output class="answer" aria-live="polite">
        ${depends ? html`<${StatusBadge} status="warning">It depends on the request<//>` : typeof answer === "boolean" ? html`<${StatusBadge} status=${answer ? "passing" : "critical"}>${verdict}<//>` : answer}
      </output>
    </div>
    ${depends && html`<${Names} of=${[describe(first)]} />`}
  </section>`;
}
