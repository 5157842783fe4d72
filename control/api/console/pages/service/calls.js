// @ts-check
// The calls to a service by route and by instance, and single calls that failed or were slow.

import { url } from "../../lib/api.js";
import { byName, time } from "../../lib/format.js";
import { usePolled } from "../../lib/poll.js";
import { link, useQuery } from "../../lib/router.js";
import { html } from "../../lib/ui.js";
import { Show } from "../../parts/page.js";
import { StatusBadge } from "../../parts/status.js";
import { Table } from "../../parts/table.js";
import { HowToReport, latency, latencyColumn, rateColumn, successColumn } from "../../parts/traffic.js";

/** @typedef {import("../../parts/traffic.js").Route} Route */
/** @typedef {import("../../parts/traffic.js").Endpoint} Endpoint */
/** @typedef {{ Time: string, Caller: string, ID: string, Node: string, Route: string, Status: number | null, Cause: string | null, DurationMs: number, TraceID: string | null }} Call */

/** The most single calls in a table. */
const CALLS_MAX = 20;

/** @param {{ name: string, traffic?: import("../../parts/traffic.js").Traffic }} props */
export function ServiceCalls({ name, traffic }) {
  const [route, setRoute] = useQuery("route");
  const sample = usePolled(url`/v1/traffic/calls?service=${name}&route=${route}`, 5000);
  const routes = traffic?.Routes ?? [];
  const endpoints = traffic?.Endpoints ?? [];
  return html`<div class="stack">
    ${traffic && !traffic.Services.length && html`<p class="card soft">No calls were reported in the last five minutes. <${HowToReport} /></p>`}
    ${
      routes.length > 0 &&
      html`<section><h2 class="section">By route</h2>
        <${Table} label="Routes of ${name}" name="routes" rows=${routes} columns=${routeColumns(setRoute)} rowKey=${(/** @type {Route} */ row) => row.Route} sort="-rate" />
      </section>`
    }
    ${
      endpoints.length > 0 &&
      html`<section><h2 class="section">By instance</h2>
        <${Table} label="Calls by instance" name="instances" rows=${endpoints} columns=${INSTANCE_COLUMNS} rowKey=${(/** @type {Endpoint} */ { ID, Node }) => `${Node} ${ID}`}
          href=${(/** @type {Endpoint} */ { ID, Node }) => link`services/${name}/instances/${Node}/${ID}`} sort="success" />
      </section>`
    }
    ${route && html`<p>Single calls to <code>${route}</code> <button type="button" class="button small" onClick=${() => setRoute("")}>Show all</button></p>`}
    <${Show} data=${sample} what="the single calls">
      ${(/** @type {{ Failed: Call[], Slowest: Call[], Incomplete: boolean }} */ { Failed, Slowest, Incomplete }) => html`
        <${Sample} title="Failed calls" name=${name} calls=${Failed} />
        <${Sample} title="Slowest calls" name=${name} calls=${Slowest} />
        <p class="note">Single calls are a sample of the last five minutes.${Incomplete && " Some are missing, because the leader's memory for them is full."}</p>`}
    <//>
  </div>`;
}

/** @param {(route: string) => void} choose @returns {import("../../parts/table.js").Column<Route>[]} */
const routeColumns = (choose) => [
  {
    key: "route",
    label: "Route",
    cell: ({ Route }) =>
      Route
        ? html`<button type="button" class="route mono" title="Show single calls to ${Route}" onClick=${() => choose(Route)}>${Route}</button>`
        : html`<span class="soft">Other routes</span>`,
    order: (a, b) => byName(a.Route, b.Route),
  },
  successColumn((/** @type {Route} */ row) => row),
  rateColumn(),
  latencyColumn("p50", "Median", (/** @type {Route} */ { P50Ms }) => P50Ms),
  { ...latencyColumn("p99", "p99", (/** @type {Route} */ { P99Ms }) => P99Ms), kind: "number" },
];

/** @type {import("../../parts/table.js").Column<Endpoint>[]} */
const INSTANCE_COLUMNS = [
  { key: "id", label: "Instance", cell: ({ ID }) => ID, order: (a, b) => byName(a.ID, b.ID) },
  { key: "node", label: "Node", kind: "medium", cell: ({ Node }) => Node, order: (a, b) => byName(a.Node, b.Node) },
  successColumn((/** @type {Endpoint} */ row) => row),
  rateColumn(),
  { ...latencyColumn("mean", "Mean", (/** @type {Endpoint} */ { LatencyMs }) => LatencyMs ?? null), kind: "number" },
];

/** @param {{ title: string, name: string, calls: Call[] }} props */
function Sample({ title, name, calls }) {
  return html`<section class="card">
    <h2>${title}</h2>
    ${
      calls.length
        ? html`<div class="scroll" tabindex="0" role="group" aria-label=${title}><table class="plain sample">
            <thead><tr>${["Time", "Caller", "Instance", "Route", "Status", "Took", "Trace"].map((label) => html`<th scope="col">${label}</th>`)}</tr></thead>
            <tbody>${calls.slice(0, CALLS_MAX).map((call) => html`<${Row} name=${name} call=${call} />`)}</tbody>
          </table></div>`
        : html`<p class="soft">None was reported.</p>`
    }
  </section>`;
}

/** @param {{ name: string, call: Call }} props */
function Row({ name, call: { Time, Caller, ID, Node, Route, Status, Cause, DurationMs, TraceID } }) {
  const failure = Status && Cause !== `status ${Status}` ? `${Status} (${Cause})` : (Status ?? Cause);
  return html`<tr>
    <td><time datetime=${Time}>${time(Time)}</time></td>
    <td>${Caller}</td>
    <td>${ID ? html`<a href=${link`services/${name}/instances/${Node}/${ID}`} title="On ${Node}">${ID}</a>` : "–"}</td>
    <td class="mono">${Route || "–"}</td>
    <td>${Cause ? html`<${StatusBadge} status="critical">${failure}<//>` : (Status ?? "–")}</td>
    <td>${latency(DurationMs)}</td>
    <td class="mono">${TraceID ?? "–"}</td>
  </tr>`;
}
