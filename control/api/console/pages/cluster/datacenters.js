// @ts-check
// The links to other datacenters, with their copies and replication.

import { count, duration } from "../../lib/format.js";
import { usePolled } from "../../lib/poll.js";
import { html } from "../../lib/ui.js";
import { Show } from "../../parts/page.js";
import { StatusBadge } from "../../parts/status.js";

/**
 * @typedef {object} Datacenter
 * @property {string} Name
 * @property {boolean} Primary
 * @property {{ State: keyof typeof STATES, RoundTripSeconds: number | null, Error: string | null }} [Link]
 * @property {{ Services: number, Stale: number, AgeSeconds: number }} [Copies]
 * @property {{ LagSeconds: number | null, Error: string | null }} [Replication]
 * @property {{ Error: string | null }} [Following]
 * @property {boolean} [Expelled]
 */

const STATES = {
  up: ["Up", "passing"],
  leaderless: ["No leader", "critical"],
  connecting: ["Connecting", "none"],
  down: ["Down", "critical"],
};
const HEAD = ["Datacenter", "Role", "Link", "Round trip", "Copies", "Replication", "Error"];

export function Datacenters() {
  return html`<${Show} data=${usePolled("/v1/operator/datacenters")} what="the datacenters">
    ${(/** @type {Datacenter[]} */ rows) => html`<section class="card scroll" tabindex="0" aria-label="Links">
      <table class="plain">
        <thead><tr>${HEAD.map((title) => html`<th scope="col">${title}</th>`)}</tr></thead>
        <tbody>${rows.map((row) => html`<${Row} key=${row.Name} ...${row} />`)}</tbody>
      </table>
    </section>`}
  <//>`;
}

/** @param {Datacenter} props */
function Row({ Name, Primary, Link, Copies, Replication, Following, Expelled }) {
  const stale = Copies?.Stale ? `, ${Copies.Stale} stale for ${duration(Copies.AgeSeconds * 1000)}` : "";
  const following = Following?.Error ? html`<${StatusBadge} status="critical">Stopped<//>` : Following && "Current";
  const replication = !Replication
    ? (following ?? "–")
    : Replication.LagSeconds === null
      ? "Starting"
      : Replication.Error
        ? html`<${StatusBadge} status="critical">${duration(Replication.LagSeconds * 1000)} behind<//>`
        : "Current";
  return html`<tr>
    <th scope="row">${Name}</th>
    <td>${Expelled ? "Expelled" : Primary ? "Primary" : "Secondary"}</td>
    <td>${Link ? html`<${StatusBadge} status=${STATES[Link.State][1]}>${STATES[Link.State][0]}<//>` : Expelled ? "–" : "This datacenter"}</td>
    <td>${Link?.RoundTripSeconds ? `${(Link.RoundTripSeconds * 1000).toFixed(1)} ms` : "–"}</td>
    <td>${Copies ? count(Copies.Services, "service") + stale : "–"}</td>
    <td>${replication}</td>
    <td class="text">${Link?.Error ?? Replication?.Error ?? Following?.Error ?? "–"}</td>
  </tr>`;
}
