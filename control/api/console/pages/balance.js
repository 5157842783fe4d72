// @ts-check
// The balancer laboratory: whom a client would call, whom clients do call or have ejected, and what changes when an instance leaves.

import { url } from "../lib/api.js";
import { count } from "../lib/format.js";
import { useData } from "../lib/live.js";
import { usePolled } from "../lib/poll.js";
import { link, useQuery } from "../lib/router.js";
import { html, useId } from "../lib/ui.js";
import { Empty, Heading, Show } from "../parts/page.js";
import { StatusBadge } from "../parts/status.js";
import { Errors, figure } from "../parts/traffic.js";

/**
 * @typedef {{
 *   Service: string, ID: string, Node: string, Address: string, Zone: string, Status: string, Weight: number, Share: number, Reason?: string
 * }} Instance
 */
/** @typedef {{ Service: string, Steps: string[], Instances: Instance[] }} Explanation */
/** @typedef {import("../parts/traffic.js").Traffic} Traffic */

/** @type {import("../lib/live.js").Topic[]} */
const TOPICS = [["service"], ["config"]];

/** What describes the client and its call, by the name of the parameter. */
const CALL = {
  zone: ["Zone of the client", "Any"],
  path: ["Path of the call", "/"],
  header: ["Header of the call", "Name: value"],
  key: ["Key", "None"],
};

/** @type {Record<string, string>} */
const CAUSES = {
  connect: "no connection could be opened",
  failures: "too many calls in a row failed",
  outlier: "it does worse than the other instances",
  peers: "several callers fail at it",
};

/** @param {{ params: Record<string, string> }} props */
export default function Balance({ params: { service = "" } }) {
  const [name, setName] = useQuery("service", service);
  const [without, setWithout] = useQuery("without");
  const fields = Object.entries(CALL).map(([field, [label, hint]]) => {
    const [value, set] = useQuery(field);
    return { field, label, hint, value, set };
  });
  const query = fields
    .filter(({ value }) => value)
    .map(({ field, value }) => `&${field}=${encodeURIComponent(value)}`)
    .join("");
  const path = name ? `${url`/v1/resolve/${name}`}?stale${query}` : null;
  const now = useData(path, TOPICS);
  const after = useData(path && without ? path + url`&without=${without}` : null, TOPICS);
  const { value: services } = useData("/v1/catalog/services?stale", [["service"]]);
  const [caller, setCaller] = useQuery("caller");
  const ofAll = usePolled(name ? url`/v1/traffic?service=${name}` : null);
  const ofCaller = usePolled(name && caller ? url`/v1/traffic?service=${name}&caller=${caller}` : null);
  const traffic = caller ? ofCaller : ofAll;
  const callers = new Set(["", .../** @type {Traffic["Edges"]} */ (ofAll.value?.Edges ?? []).map(({ Caller }) => Caller), caller]);
  const id = useId();
  return html`<${Heading} title="Balancer laboratory" />
    <div class="stack">
      <section class="card">
        <div class="call">
          <label class="field">
            <span>Service</span>
            <input list=${id} value=${name} data-filter autocomplete="off" spellcheck=${false} onChange=${(/** @type {{ currentTarget: HTMLInputElement }} */ { currentTarget }) => setName(currentTarget.value.trim())} />
            <datalist id=${id}>${Object.keys(services ?? {}).map((one) => html`<option key=${one} value=${one} />`)}</datalist>
          </label>
          <label class="field">
            <span>Caller</span>
            <select value=${caller} onChange=${(/** @type {{ currentTarget: HTMLSelectElement }} */ { currentTarget }) => setCaller(currentTarget.value)}>
              ${[...callers].map((one) => html`<option key=${one} value=${one}>${one || "All"}</option>`)}
            </select>
          </label>
          ${fields.map(
            ({ field, label, hint, value, set }) => html`<label key=${field} class="field">
              <span>${label}</span>
              <input value=${value} placeholder=${hint} autocomplete="off" spellcheck=${false} onInput=${(/** @type {{ currentTarget: HTMLInputElement }} */ { currentTarget }) => set(currentTarget.value)} />
            </label>`,
          )}
        </div>
        <p class="soft">The expected share follows from the rules and the health in the registry. The measured one is what callers report of all their calls. No call is made.</p>
        ${traffic.error && html`<p class="problem">Nothing is measured now. ${traffic.error.message}</p>`}
      </section>
      ${
        name
          ? html`<${Show} data=${now} what=${`the service ${name}`}>
            ${(/** @type {Explanation} */ explanation) => html`<${Result} now=${explanation} traffic=${traffic.error ? undefined : traffic.value} after=${without ? after.value : undefined} without=${without} leave=${setWithout} />`}
          <//>`
          : html`<${Empty} icon="balance" title="Choose a service">Shows the share of each instance, where a key goes, and where it goes after an instance has left.<//>`
      }
    </div>`;
}

/** @param {number} share */
const percent = (share) => `${(share * 100).toLocaleString("en", { maximumFractionDigits: share < 0.1 ? 2 : 1 })} %`;

/** @param {{ Service: string, Node: string, ID: string }} instance */
const identity = ({ Service, Node, ID }) => JSON.stringify([Service, Node, ID]);

/** @param {{ now: Explanation, traffic?: Traffic, after?: Explanation, without: string, leave: (id: string) => void }} props */
function Result({ now, traffic, after, without, leave }) {
  const later = new Map(after?.Instances.map((instance) => [identity(instance), instance.Share]));
  const total = traffic?.Services[0]?.Rate ?? 0;
  const reported = new Map(traffic?.Endpoints.map((endpoint) => [identity({ Service: now.Service, ...endpoint }), endpoint]));
  return html`<section class="card">
      <div class="card-head"><h2>Rules</h2><a href=${link`services/${now.Service}/routing`}>Edit, with a preview of a split</a></div>
      <ol class="steps">${now.Steps.map((step) => html`<li key=${step}>${step}</li>`)}</ol>
    </section>
    <section class="card scroll">
      <table class="plain unbroken">
        <thead>
          <tr>
            <th scope="col">Instance</th><th scope="col">Expected</th>${without && html`<th scope="col">After ${without} has left</th>`}
            ${total > 0 && html`<th scope="col">Measured</th><th scope="col">Errors</th>`}
            <th scope="col">Status</th><th scope="col" class="wide">Zone</th><th scope="col" class="wide">Weight</th><th scope="col">Why</th><th scope="col"><span class="hidden">Actions</span></th>
          </tr>
        </thead>
        <tbody>
          ${now.Instances.map((instance) => {
            const { Service, ID, Address, Zone, Status, Weight, Share, Reason, Node } = instance;
            const calls = reported.get(identity(instance));
            return html`<tr key=${identity(instance)}>
              <th scope="row"><a href=${link`services/${Service}/instances/${Node}/${ID}`}>${ID}</a><div class="mono soft">${Address}</div></th>
              <td><${Bar} share=${Share} /></td>
              ${without && html`<td>${ID === without ? html`<span class="soft">Gone</span>` : after && html`<${Bar} share=${later.get(identity(instance)) ?? 0} />`}</td>`}
              ${
                total > 0 &&
                (calls
                  ? html`<td><${Bar} share=${calls.Rate / total} /><div class="soft">${figure(calls.Rate)} calls/s</div></td><td><${Errors} share=${calls.ErrorShare} /></td>`
                  : html`<td colspan="2" class="soft">${Service === now.Service ? "None reported" : html`<a href=${link`balance/${Service}`}>See ${Service}</a>`}</td>`)
              }
              <td><${StatusBadge} status=${Status} /></td><td class="wide">${Zone}</td><td class="wide">${Weight}</td>
              <td class="why">
                ${Reason}
                ${calls?.Ejections.map(
                  ({ Caller, Cause, Processes }) =>
                    html`<p><${StatusBadge} status="warning">Ejected<//> by ${count(Processes, "process", "processes")} of ${Caller}: ${CAUSES[Cause] ?? Cause}</p>`,
                )}
              </td>
              <td>
                <button type="button" class="button small" aria-pressed=${ID === without} onClick=${() => leave(ID === without ? "" : ID)}>${ID === without ? "Bring back" : "If it leaves?"}</button>
              </td>
            </tr>`;
          })}
        </tbody>
      </table>
    </section>`;
}

/** @param {{ share: number }} props */
function Bar({ share }) {
  return html`<span class="portion"><span class="share-bar"><span style=${{ width: `${share * 100}%` }}></span></span>${share ? percent(share) : "None"}</span>`;
}
