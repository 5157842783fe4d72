// @ts-check
// The page of an edge.

import { byName, count, duration, time } from "../../lib/format.js";
import { usePolled } from "../../lib/poll.js";
import { link } from "../../lib/router.js";
import { html } from "../../lib/ui.js";
import { edgeOf, isSameName } from "../../parts/edges.js";
import { Expiry } from "../../parts/expiry.js";
import { Show } from "../../parts/page.js";
import { StatusBadge, StatusCounts } from "../../parts/status.js";
import { Calls, figure, Success, total } from "../../parts/traffic.js";

/** @typedef {import("../../parts/edges.js").State} State */
/** @typedef {import("../../parts/edges.js").Certificate} Certificate */
/** @typedef {import("../../parts/traffic.js").Traffic} Traffic */

/** The maximum number of certificates that a process reports. */
const CERTIFICATES_MAX = 8;

/** The line below the name. @param {{ name: string, traffic: Traffic }} props */
export function EdgeFacts({ name, traffic }) {
  const { processes, missing, calls } = edgeOf(traffic, name);
  const all = total(calls);
  return html`<span>Edge</span>
    ${all.Rate > 0 && html`<span><${Success} of=${all} /> success, ${figure(all.Rate)} calls/s</span>`}
    <span>${count(processes.length, "process", "processes")}</span>
    <${StatusCounts} counts=${{ passing: processes.length - missing, critical: missing }} of="edge" />`;
}

/** @param {{ name: string, data: import("../../lib/live.js").Data }} props `data` is the report on its calls */
export function Edge({ name, data }) {
  const { value, error } = usePolled("/v1/status/problems");
  const own = value?.Problems.filter((/** @type {{ Service: string }} */ { Service }) => isSameName(Service, name)) ?? [];
  return html`${own.length > 0 && html`<${Problems} problems=${own} />`}
    <${Show} data=${data} what="this edge">${(/** @type {Traffic} */ traffic) => html`<${Reported} name=${name} traffic=${traffic} />`}<//>
    ${error && html`<p class="note">The problems of this edge cannot be read: ${error.message}</p>`}`;
}

/** @param {{ problems: import("../overview.js").Urgent[] }} props */
function Problems({ problems }) {
  return html`<section class="card call-problem" aria-label="Needs attention">
    ${problems.map(
      ({ Severity, Subject, Text, Remedy }) =>
        html`<${StatusBadge} status=${Severity}>${Subject}: ${Text}<//><p class="soft remedy">Next step: ${Remedy}</p>`,
    )}
  </section>`;
}

/** @param {{ name: string, traffic: Traffic }} props */
function Reported({ name, traffic }) {
  const { processes, states, calls } = edgeOf(traffic, name);
  const processRows = processes
    .toSorted((a, b) => (b.MissingSeconds ?? 0) - (a.MissingSeconds ?? 0) || byName(a.Host, b.Host))
    .map(({ Host, MissingSeconds }) => [
      Host || "Unknown",
      MissingSeconds === null
        ? html`<${StatusBadge} status="passing">Running<//>`
        : html`<${StatusBadge} status="critical">Missing for ${duration(MissingSeconds * 1000)}<//>`,
    ]);

  return html`<div class="stack">
    <section>
      <h2 class="section">Calls</h2>
      ${
        calls.length
          ? html`<${Calls} label="Calls of ${name}" edges=${calls} incomplete=${traffic.Incomplete} without="caller" />`
          : html`<p class="card soft">No calls in the last five minutes.</p>`
      }
      <${Refusals} states=${states} />
    </section>
    ${states.length > 0 && html`<${Routes} states=${states} /><${Certificates} states=${states} />`}
    <${Listing} title="Processes" heads=${["Host", "Status"]} rows=${processRows} />
  </div>`;
}

/** @param {{ states: State[] }} props */
function Refusals({ states }) {
  const reasons = /** @type {const} */ ([
    ["NoRoute", "without a route"],
    ["OverLimit", "beyond a client's limit"],
    ["Malformed", "malformed"],
  ]).flatMap(([field, words]) => {
    const requests = states.reduce((sum, { Refused }) => sum + (Refused?.[field] ?? 0), 0);
    return requests ? [`${requests.toLocaleString("en")} ${words}`] : [];
  });
  return reasons.length > 0 && html`<p class="note">Requests refused in the last minute: ${reasons.join(", ")}.</p>`;
}

/** @param {{ states: State[] }} props */
function Routes({ states }) {
  const rows = merged(states, ({ Routes }) => Routes).map(({ row: { From, To, IsRedirect }, where }) => [
    html`<span class="mono">${From}</span>`,
    IsRedirect ? html`Redirect to <span class="mono">${To}</span>` : html`<a href=${link`services/${To}`}>${To}</a>`,
    where,
  ]);
  const omitted = Math.max(...states.map(({ RoutesOmitted = 0 }) => RoutesOmitted));

  return html`<${Listing} title="Routes" heads=${["Requests for", "Go to", "On"]} rows=${rows}>
    ${omitted > 0 && html`<p class="note">And ${count(omitted, "more route")}.</p>`}
  <//>`;
}

/** @param {{ states: State[] }} props */
function Certificates({ states }) {
  const rows = merged(states, ({ Certificates }) => Certificates)
    .sort((a, b) => a.row.NotAfter - b.row.NotAfter)
    .map(({ row, where }) => [html`<span class="mono">${row.Name}</span>`, validity(row), where]);
  const mayHaveMore = states.some(({ Certificates }) => Certificates.length >= CERTIFICATES_MAX);

  return html`<${Listing} title="Certificates" heads=${["Name", "Expires", "On"]} rows=${rows}>
    ${mayHaveMore && html`<p class="note">A process reports only the ${CERTIFICATES_MAX} that expire first.</p>`}
  <//>`;
}

/** @param {Certificate} certificate */
function validity({ NotBefore, NotAfter }) {
  if (NotBefore * 1000 > Date.now()) return html`<${StatusBadge} status="critical">Not valid before ${time(NotBefore * 1000)}<//>`;

  // The server's rule for a problem. A certificate that lasts six days is not urgent from its first day on.
  const soonSeconds = Math.min(20 * 86400, (NotAfter - NotBefore) / 5);
  return html`<${Expiry} at=${NotAfter * 1000} soon=${soonSeconds * 1000} />`;
}

/**
 * The rows of all processes, equal ones once. `where` names their hosts, so that a process with other settings stands out.
 * @template Row
 * @param {State[]} states
 * @param {(state: State) => Row[] | undefined} rowsOf
 */
function merged(states, rowsOf) {
  /** @type {Map<string, { row: Row, at: Set<State> }>} */
  const found = new Map();
  for (const state of states) {
    for (const row of rowsOf(state) ?? []) {
      const key = JSON.stringify(row);
      found.set(key, { row, at: (found.get(key)?.at ?? new Set()).add(state) });
    }
  }

  const hosts = (/** @type {Set<State>} */ at) => [...new Set([...at].map(({ Host }) => Host || "Unknown"))].join(", ");
  return [...found.values()].map(({ row, at }) => ({ row, where: at.size > 1 && at.size === states.length ? "All hosts" : hosts(at) }));
}

/** @param {{ title: string, heads: string[], rows: unknown[][], children?: any }} props */
function Listing({ title, heads, rows, children }) {
  return html`<section class="card listing" aria-label=${title}>
    <h2>${title}</h2>
    ${
      rows.length
        ? html`<table class="plain">
            <thead><tr>${heads.map((head) => html`<th scope="col">${head}</th>`)}</tr></thead>
            <tbody>${rows.map((cells) => html`<tr>${cells.map((cell) => html`<td>${cell}</td>`)}</tr>`)}</tbody>
          </table>`
        : html`<p class="soft">None is reported.</p>`
    }
    ${children}
  </section>`;
}
