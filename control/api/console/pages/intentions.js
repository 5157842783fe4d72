// @ts-check
// Intentions: which service may call which.

import { get, url, write } from "../lib/api.js";
import { byName, count } from "../lib/format.js";
import { useData } from "../lib/live.js";
import { link, useQuery } from "../lib/router.js";
import { html, useEffect, useId, useState } from "../lib/ui.js";
import { Action } from "../parts/action.js";
import { Gaps, isOpen, useEnforcement } from "../parts/enforcement.js";
import { Code, Empty, Filter, Heading, IfReadable, Show } from "../parts/page.js";
import { StatusBadge } from "../parts/status.js";
import { Table } from "../parts/table.js";

/**
 * @typedef {{
 *   SourceName: string, DestinationName: string, Action?: string, Permissions?: object[], Description?: string, Precedence: number
 * }} Intention
 */

/** @type {import("../lib/live.js").Topic[]} */
const TOPICS = [["config", "service-intentions"]];

/** @param {string} name */
const shown = (name) => (name === "*" ? "All services" : name);
const exact = (/** @type {string} */ source, /** @type {string} */ destination) =>
  url`/v1/connect/intentions/exact?source=${source}&destination=${destination}`;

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
        html`<div class="actions nowrap"><${Change} intention=${intention} /><${Remove} intention=${intention} /></div>`,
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
function Verdict({ intention: { Action, Permissions } }) {
  if (!Action) return html`<${StatusBadge} status="warning">${count(Permissions?.length ?? 0, "rule")}<//>`;
  return html`<${StatusBadge} status=${Action === "allow" ? "passing" : "critical"}>${Action === "allow" ? "Yes" : "No"}<//>`;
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

function Create() {
  const empty = { source: "", destination: "", action: "allow", about: "" };
  const [draft, setDraft] = useState(empty);
  const run = () => {
    if (!draft.source || !draft.destination) throw new Error("Name the caller and the service.");
    return write(exact(draft.source, draft.destination), { Action: draft.action, Description: draft.about });
  };
  return html`<${Action} label="New intention" kind="primary" title="New intention" confirm="Save" reset=${() => setDraft(empty)} run=${async () => run()} done="The intention applies">
    <${Service} label="Caller" value=${draft.source} change=${(/** @type {string} */ source) => setDraft({ ...draft, source })} />
    <fieldset class="choice">
      <legend>May the caller call the service?</legend>
      ${["allow", "deny"].map(
        (action) => html`<label key=${action}>
          <input type="radio" name="action" checked=${draft.action === action} onChange=${() => setDraft({ ...draft, action })} /><span>${action === "allow" ? "May call" : "May not call"}</span>
        </label>`,
      )}
    </fieldset>
    <${Service} label="Service" value=${draft.destination} change=${(/** @type {string} */ destination) => setDraft({ ...draft, destination })} />
    <label class="field">
      <span>Description</span>
      <input value=${draft.about} autocomplete="off" onInput=${(/** @type {{ currentTarget: HTMLInputElement }} */ { currentTarget }) => setDraft({ ...draft, about: currentTarget.value })} />
    </label>
    <p class="soft">It replaces an intention between the same two. An intention with names counts before one for all services. New connections follow it at once.</p>
  <//>`;
}

/** @param {{ intention: Intention }} props */
function Change({ intention: { SourceName, DestinationName, Action: now, Description } }) {
  // Rules for single requests are edited as a config entry.
  if (!now) return null;
  const next = now === "allow" ? "deny" : "allow";
  const label = next === "allow" ? "Allow" : "Deny";
  return html`<${Action}
    label=${label}
    kind="small"
    title=${`${label} calls from ${shown(SourceName)} to ${shown(DestinationName)}`}
    run=${() => write(exact(SourceName, DestinationName), { Action: next, Description })}
    done="The intention applies"
  >
    <p>${shown(SourceName)} ${next === "allow" ? "may" : "may no longer"} call ${shown(DestinationName)}. New connections follow this at once.</p>
  <//>`;
}

/** @param {{ intention: Intention }} props */
function Remove({ intention: { SourceName, DestinationName } }) {
  return html`<${Action}
    label="Delete"
    kind="small"
    danger
    title="Delete this intention"
    run=${() => write(exact(SourceName, DestinationName), undefined, "DELETE")}
    done="The intention was deleted"
  >
    <p>For calls from ${shown(SourceName)} to ${shown(DestinationName)}, the next intention that fits counts, or the default of the cluster.</p>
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
        ${typeof answer === "boolean" ? html`<${StatusBadge} status=${answer ? "passing" : "critical"}>${verdict}<//>` : answer}
      </output>
    </div>
  </section>`;
}
