// @ts-check
// What is known about the callers of a service: who calls it, who may, and which rules of other services lead to it.

import { url } from "../../lib/api.js";
import { useData } from "../../lib/live.js";
import { usePolled } from "../../lib/poll.js";
import { link } from "../../lib/router.js";
import { html } from "../../lib/ui.js";
import { Gaps } from "../../parts/enforcement.js";
import { Show } from "../../parts/page.js";
import { StatusBadge } from "../../parts/status.js";
import { Calls, HowToReport } from "../../parts/traffic.js";
import { actionOf } from "../intentions.js";

/** @typedef {import("../intentions.js").Intention} Intention */

/** @param {{ name: string }} props */
export function Callers({ name }) {
  const intentions = useData(url`/v1/connect/intentions/match?by=destination&name=${name}`, [["config", "service-intentions"]]);
  const traffic = usePolled(url`/v1/traffic?service=${name}`);
  return html`<div class="stack">
    <section>
      <div class="card-head"><h2>Who calls it</h2><a href=${link`topology` + url`?service=${name}`}>Show in the topology</a></div>
      <${Show} data=${traffic} what="the traffic">
        ${(/** @type {import("../../parts/traffic.js").Traffic} */ { Edges, Incomplete }) =>
          Edges.length
            ? html`<${Calls} label="Callers of ${name}" edges=${Edges} incomplete=${Incomplete} without="service" />`
            : html`<p class="card soft">No calls were reported in the last five minutes. <${HowToReport} /></p>`}
      <//>
    </section>
    <section class="card">
      <h2>Who may call it</h2>
      <${Gaps} service=${name} />
      <${Show} data=${intentions} what="the intentions">
        ${(/** @type {Record<string, Intention[] | null>} */ value) => {
          const rows = value[name] ?? [];
          if (!rows.length)
            return html`<p class="soft">No intention names this service, so the default of the cluster applies. <a href=${link`intentions`}>Intentions</a></p>`;
          return html`<div class="scroll"><table class="plain">
            <thead><tr><th scope="col">Caller</th><th scope="col">Call</th><th scope="col">Description</th></tr></thead>
            <tbody>${rows.map((row) => html`<${Row} key=${`${row.SourceName} ${row.DestinationName}`} row=${row} />`)}</tbody>
          </table></div>`;
        }}
      <//>
    </section>
    <${Rules} name=${name} />
  </div>`;
}

/** @param {{ row: Intention }} props */
function Row({ row }) {
  const { SourceName, Description } = row;
  const action = actionOf(row);
  const caller = SourceName === "*" ? "any service" : html`<a href=${link`services/${SourceName}`}>${SourceName}</a>`;
  return html`<tr>
    <th scope="row">${caller}</th>
    <td>${!action ? "depends on the request" : html`<${StatusBadge} status=${action === "allow" ? "passing" : "critical"}>${action === "allow" ? "allowed" : "denied"}<//>`}</td>
    <td class="text">${Description}</td>
  </tr>`;
}

/** The services whose rules send calls here. @param {{ name: string }} props */
function Rules({ name }) {
  const routers = useData("/v1/config/service-router?stale", [["config", "service-router"]]);
  const splitters = useData("/v1/config/service-splitter?stale", [["config", "service-splitter"]]);
  const resolvers = useData("/v1/config/service-resolver?stale", [["config", "service-resolver"]]);
  /** @type {any[]} */
  const entries = [routers, splitters, resolvers].flatMap(({ value }) => value ?? []);
  const leads = (/** @type {any} */ { Routes, Splits, Redirect, Failover }) =>
    [
      ...(Routes ?? []).map((/** @type {any} */ { Destination }) => Destination),
      ...(Splits ?? []),
      Redirect,
      ...Object.values(Failover ?? {}),
    ].some((to) => to?.Service === name);
  const found = new Set(entries.filter((entry) => entry.Name !== name && leads(entry)).map(({ Name }) => Name));
  return html`<section class="card">
    <h2>Services whose calls are sent here</h2>
    ${found.size ? html`<ul>${[...found].map((from) => html`<li key=${from}><a href=${link`services/${from}/routing`}>${from}</a></li>`)}</ul>` : html`<p class="soft">No routing rule of another service leads here.</p>`}
  </section>`;
}
