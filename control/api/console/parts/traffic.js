// @ts-check
// The calls that SDKs and sidecars report: their figures as text and as a table, and their problems.

import { url } from "../lib/api.js";
import { byName, count } from "../lib/format.js";
import { usePolled } from "../lib/poll.js";
import { link } from "../lib/router.js";
import { html } from "../lib/ui.js";
import { Icon } from "./icon.js";
import { StatusBadge } from "./status.js";
import { Table } from "./table.js";

/** @typedef {{ Caller: string, Service: string, Processes: number, Rate: number, ErrorShare: number, UnansweredShare?: number, Waiting?: boolean, P50Ms: number | null, P99Ms: number | null, Ejected: number, Connections?: { Open: number, SentRate: number, ReceivedRate: number } }} Edge */
/** @typedef {{ Route: string, Rate: number, ErrorShare: number, P50Ms: number | null, P99Ms: number | null }} Route */
/** @typedef {{ ID: string, Node: string, Rate: number, ErrorShare: number, LatencyMs?: number | null, Ejections: { Caller: string, Cause: string, Processes: number }[] }} Endpoint */
/** @typedef {{ Service: string, Critical: boolean, Text: string, Instances: { ID: string, Node: string, Text: string }[], Omitted: number, Causes?: { Cause: string, Route: string, Calls: number }[], CausedBy?: string | null, Uncertain?: boolean, PrecededBy?: { Text: string, EntryKind: string | null } | null }} Problem */
/** @typedef {{ Services: Edge[], Edges: Edge[], Endpoints: Endpoint[], Routes?: Route[], Refused?: { Reporter: string }[], Unreported?: string[], Problems?: Problem[], Processes?: import("./edges.js").Process[], EdgeProxies?: { Caller: string, State: import("./edges.js").State }[], YoungSeconds?: number, Incomplete: boolean }} Traffic */
/** @typedef {{ Rate: number, ErrorShare: number, Waiting?: boolean }} Rates */

/** The name of the callers that have no identity in the mesh and do not report. */
export const OUTSIDE = "(outside)";

/**
 * The traffic, for a page that also works without it. While it cannot be read there is none: old figures would look current.
 * @param {string} [service]
 * @returns {{ traffic?: Traffic, last?: Traffic, error: Error | null }} `last` outlasts a short outage, to tell which edges exist
 */
export function useTraffic(service) {
  const { value, error } = usePolled(service ? url`/v1/traffic?service=${service}` : "/v1/traffic");
  return { traffic: error ? undefined : value, last: value, error };
}

/** Says why a page has no success rates. @param {{ error: Error | null }} props */
export function Unmeasured({ error }) {
  return error && html`<p class="note"><${Icon} name="warning" /> The success rates cannot be read: ${error.message}</p>`;
}

/** Says that a new leader cannot compare yet. @param {{ traffic?: Traffic }} props */
export function YoungHistory({ traffic }) {
  if (traffic?.YoungSeconds === undefined) return null;
  return html`<p class="note">The leader is new and knows only the last ${traffic.YoungSeconds} s of calls, so a change for the worse may be missed.</p>`;
}

/** What lies behind a problem. @param {{ problem: Problem }} props */
export function Cause({ problem: { CausedBy, Uncertain, PrecededBy } }) {
  if (!CausedBy) return PrecededBy && html`<p>It began after ${PrecededBy.Text}.</p>`;
  return html`<p>The cause is ${Uncertain && "probably "}<a href=${link`services/${CausedBy}`}>${CausedBy}</a>, on which this service depends.</p>`;
}

/** How calls come to be reported. */
export function HowToReport() {
  return html`SDKs and sidecars report the calls that they make and serve, a sidecar the served ones only with an inbound port. With access control, their token needs <code>service:write</code> on their own service.`;
}

/** Names the services whose calls are missing for lack of a permission. @param {{ traffic?: Traffic }} props */
export function RefusedReporters({ traffic }) {
  return traffic?.Refused?.map(
    ({ Reporter }) =>
      html`<p key=${Reporter} class="note"><${Icon} name="warning" /> Calls of ${Reporter} are not reported: its token lacks 'service:write' on "${Reporter}".</p>`,
  );
}

/** A figure with about three digits. @param {number} value */
export const figure = (value) =>
  !value ? "0" : value < 0.1 ? "<0.1" : value < 100 ? value.toFixed(1) : Math.round(value).toLocaleString("en");

/** @param {number | null} ms */
export const latency = (ms) => (ms === null ? "–" : ms < 1000 ? `${figure(ms)} ms` : `${figure(ms / 1000)} s`);

/** @param {number} rate in bytes a second */
const throughput = (rate) =>
  rate < 1e3 ? `${Math.round(rate)} B/s` : rate < 1e6 ? `${figure(rate / 1e3)} kB/s` : `${figure(rate / 1e6)} MB/s`;

/** The status of a share of errors. @param {number} share */
export const toneOf = (share) => (share >= 0.05 ? "critical" : share > 0 ? "warning" : "");

/** @param {{ share: number }} props */
export function Errors({ share }) {
  return share ? html`<${StatusBadge} status=${toneOf(share)}>${figure(share * 100)} %<//>` : html`<span class="soft">0 %</span>`;
}

/** The rates of several services or pairs together. @param {Rates[]} rows */
export function total(rows) {
  const Rate = rows.reduce((sum, row) => sum + row.Rate, 0);
  const Waiting = Rate > 0 && rows.every((row) => row.Waiting || !row.Rate);
  return { Rate, Waiting, ErrorShare: Rate && rows.reduce((sum, row) => sum + row.Rate * row.ErrorShare, 0) / Rate };
}

/** The success rate; empty until a call has ended. It is rounded down, so that 100 % means all. @param {Rates} [calls] */
export function successRate(calls) {
  if (!calls?.ErrorShare) return calls?.Rate && !calls.Waiting ? "100 %" : "";
  // The addend makes up for binary fractions: 1 - 0.07 is below 0.93.
  return calls.ErrorShare >= 1 ? "0 %" : `${(Math.min(999, Math.floor((1 - calls.ErrorShare) * 1000 + 1e-6)) / 10).toFixed(1)} %`;
}

/** @param {{ of?: Rates }} props */
export function Success({ of }) {
  const text = successRate(of);
  return of?.ErrorShare
    ? html`<${StatusBadge} status=${toneOf(of.ErrorShare)}>${text}<//>`
    : text || html`<span class="soft" title=${of?.Waiting ? "No call has ended" : "No calls reported"}>–</span>`;
}

/**
 * The column of the success rate. It sorts the lowest first, and rows without calls last.
 * @template Row
 * @param {(row: Row) => Rates | undefined} calls
 * @returns {import("./table.js").Column<Row>}
 */
export function successColumn(calls) {
  const key = (/** @type {Row} */ row) => calls(row)?.ErrorShare || (calls(row)?.Rate ? 0 : -1);
  return {
    key: "success",
    label: "Success",
    kind: "number",
    width: "6.25rem",
    cell: (row) => html`<${Success} of=${calls(row)} />`,
    order: (a, b) => key(b) - key(a),
  };
}

/**
 * @template {Rates} Row
 * @returns {import("./table.js").Column<Row>}
 */
export function rateColumn() {
  return {
    key: "rate",
    label: "Calls/s",
    kind: "number medium",
    width: "6rem",
    cell: ({ Rate }) => figure(Rate),
    order: (a, b) => a.Rate - b.Rate,
  };
}

/**
 * @template Row
 * @param {string} key
 * @param {string} label
 * @param {(row: Row) => number | null} ms
 * @returns {import("./table.js").Column<Row>}
 */
export function latencyColumn(key, label, ms) {
  return {
    key,
    label,
    kind: "number medium",
    width: "6.5rem",
    cell: (row) => latency(ms(row)),
    order: (a, b) => (ms(a) ?? 0) - (ms(b) ?? 0),
  };
}

/** @param {Problem} problem */
export const statusOf = ({ Critical }) => (Critical ? "critical" : "warning");

/** The instances and the causes of a problem, the worst first. @param {{ problem: Problem, max: number }} props */
export function Failures({ problem: { Service, Instances, Omitted, Causes = [] }, max }) {
  const shown = Instances.slice(0, max);
  const more = Instances.length - shown.length + Omitted;
  return html`${shown.map(
    ({ ID, Node, Text }) =>
      html`<p key=${`${Node} ${ID}`} class="soft message"><a href=${link`services/${Service}/instances/${Node}/${ID}`}>${ID}</a> on ${Node}: ${Text}</p>`,
  )}${shown.length > 0 && more > 0 && html`<p class="soft">and ${count(more, "more instance")}</p>`}${Causes.slice(0, max).map(
    ({ Cause, Route, Calls }) =>
      html`<p key=${`${Cause} ${Route}`} class="soft cause">${count(Calls, "call")}: ${Cause}${Route && html` on <code>${Route}</code>`}</p>`,
  )}`;
}

/** @param {Edge} edge */
export const edgeKey = ({ Caller, Service }) => JSON.stringify([Caller, Service]);

/** @param {Edge} edge */
const laboratory = ({ Caller, Service }) => link`balance/${Service}` + url`?caller=${Caller}`;

/** @type {import("./table.js").Column<Edge>[]} */
const COLUMNS = [
  { key: "caller", label: "Caller", cell: ({ Caller }) => Caller, order: (a, b) => byName(a.Caller, b.Caller) },
  {
    key: "service",
    label: "Service",
    cell: ({ Service }) => html`<a href=${link`services/${Service}`}>${Service}</a>`,
    order: (a, b) => byName(a.Service, b.Service),
  },
  successColumn((/** @type {Edge} */ edge) => edge),
  rateColumn(),
  {
    key: "unanswered",
    label: "Unanswered",
    kind: "number wide",
    width: "8rem",
    cell: ({ UnansweredShare = 0 }) => html`<${Errors} share=${UnansweredShare} />`,
    order: (a, b) => (a.UnansweredShare ?? 0) - (b.UnansweredShare ?? 0),
  },
  latencyColumn("p50", "Median", (/** @type {Edge} */ { P50Ms }) => P50Ms),
  latencyColumn("p99", "p99", (/** @type {Edge} */ { P99Ms }) => P99Ms),
  {
    key: "ejected",
    label: "Ejected",
    kind: "number medium",
    width: "6rem",
    cell: ({ Ejected }) => (Ejected ? html`<${StatusBadge} status="warning">${Ejected}<//>` : html`<span class="soft">0</span>`),
    order: (a, b) => a.Ejected - b.Ejected,
  },
  {
    key: "processes",
    label: "Processes",
    kind: "number wide",
    width: "7rem",
    cell: ({ Processes }) => Processes || html`<span class="soft" title="Reported by the service">–</span>`,
    order: (a, b) => a.Processes - b.Processes,
  },
];

/** The columns of raw connections. @type {import("./table.js").Column<Edge>[]} */
const CONNECTION_COLUMNS = /** @type {const} */ ([
  ["Open", "Open", String],
  ["SentRate", "Sent", throughput],
  ["ReceivedRate", "Received", throughput],
]).map(([field, label, format]) => ({
  key: label.toLowerCase(),
  label,
  kind: field === "Open" ? "number medium" : "number wide",
  width: field === "Open" ? "5rem" : "6.5rem",
  cell: ({ Connections }) => (Connections ? format(Connections[field]) : html`<span class="soft">–</span>`),
  order: (a, b) => (a.Connections?.[field] ?? 0) - (b.Connections?.[field] ?? 0),
}));

/**
 * A row that begins with its caller opens its calls in the balancer laboratory.
 * @param {{ label: string, edges: Edge[], incomplete: boolean, without?: string }} props `without` is the key of a column
 */
export function Calls({ label, edges, incomplete, without }) {
  // There is no room for all columns, so the least important ones give way to those of connections.
  const columns = edges.some(({ Connections }) => Connections)
    ? [...COLUMNS.filter(({ kind }) => kind !== "number wide"), ...CONNECTION_COLUMNS]
    : COLUMNS;
  return html`<${Table} label=${label} rows=${edges} columns=${columns.filter(({ key }) => key !== without)} rowKey=${edgeKey} href=${without === "caller" ? undefined : laboratory} sort="success" />
    ${incomplete && html`<p class="note"><${Icon} name="warning" /> Some calls are missing, because a summary or the leader's table is full.</p>`}`;
}
