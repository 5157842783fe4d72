// @ts-check
// The calls that SDKs and sidecars report: their figures as text, and as a table.

import { url } from "../lib/api.js";
import { byName } from "../lib/format.js";
import { link } from "../lib/router.js";
import { html } from "../lib/ui.js";
import { Icon } from "./icon.js";
import { StatusBadge } from "./status.js";
import { Table } from "./table.js";

/** @typedef {{ Caller: string, Service: string, Processes: number, Rate: number, ErrorShare: number, P50Ms: number | null, P99Ms: number | null, Ejected: number }} Edge */
/** @typedef {{ ID: string, Node: string, Rate: number, ErrorShare: number, Ejections: { Caller: string, Cause: string, Processes: number }[] }} Endpoint */
/** @typedef {{ Services: Edge[], Edges: Edge[], Endpoints: Endpoint[], Incomplete: boolean }} Traffic */

/** A figure with about three digits. @param {number} value */
export const figure = (value) => (!value ? "0" : value < 0.1 ? "<0.1" : value < 100 ? value.toFixed(1) : Math.round(value).toLocaleString("en"));

/** @param {number | null} ms */
export const latency = (ms) => (ms === null ? "–" : ms < 1000 ? `${figure(ms)} ms` : `${figure(ms / 1000)} s`);

/** The status of a share of errors. @param {number} share */
export const toneOf = (share) => (share >= 0.05 ? "critical" : share > 0 ? "warning" : "");

/** @param {{ share: number }} props */
export function Errors({ share }) {
  return share ? html`<${StatusBadge} status=${toneOf(share)}>${figure(share * 100)} %<//>` : html`<span class="soft">0 %</span>`;
}

/** @param {Edge} edge */
export const edgeKey = ({ Caller, Service }) => JSON.stringify([Caller, Service]);

/** @param {Edge} edge */
const laboratory = ({ Caller, Service }) => link`balance/${Service}` + url`?caller=${Caller}`;

/** @type {import("./table.js").Column<Edge>[]} */
const COLUMNS = [
  { key: "caller", label: "Caller", cell: ({ Caller }) => Caller, order: (a, b) => byName(a.Caller, b.Caller) },
  { key: "service", label: "Service", cell: ({ Service }) => html`<a href=${link`services/${Service}`}>${Service}</a>`, order: (a, b) => byName(a.Service, b.Service) },
  { key: "rate", label: "Calls/s", kind: "number medium", width: "6rem", cell: ({ Rate }) => figure(Rate), order: (a, b) => a.Rate - b.Rate },
  { key: "errors", label: "Errors", kind: "number", width: "6.25rem", cell: ({ ErrorShare }) => html`<${Errors} share=${ErrorShare} />`, order: (a, b) => a.ErrorShare - b.ErrorShare },
  { key: "p50", label: "Median", kind: "number medium", width: "6.5rem", cell: ({ P50Ms }) => latency(P50Ms), order: (a, b) => (a.P50Ms ?? 0) - (b.P50Ms ?? 0) },
  { key: "p99", label: "p99", kind: "number medium", width: "6.5rem", cell: ({ P99Ms }) => latency(P99Ms), order: (a, b) => (a.P99Ms ?? 0) - (b.P99Ms ?? 0) },
  {
    key: "ejected",
    label: "Ejected",
    kind: "number medium",
    width: "6rem",
    cell: ({ Ejected }) => (Ejected ? html`<${StatusBadge} status="warning">${Ejected}<//>` : html`<span class="soft">0</span>`),
    order: (a, b) => a.Ejected - b.Ejected,
  },
  { key: "processes", label: "Processes", kind: "number wide", width: "7rem", cell: ({ Processes }) => Processes, order: (a, b) => a.Processes - b.Processes },
];

/**
 * A row opens its calls in the balancer laboratory.
 * @param {{ label: string, edges: Edge[], incomplete: boolean, without?: string }} props `without` is the key of a column
 */
export function Calls({ label, edges, incomplete, without }) {
  return html`<${Table} label=${label} rows=${edges} columns=${COLUMNS.filter(({ key }) => key !== without)} rowKey=${edgeKey} href=${laboratory} sort="-errors" />
    ${incomplete && html`<p class="note"><${Icon} name="warning" /> Some calls are missing, because a summary or the leader's table is full.</p>`}`;
}
