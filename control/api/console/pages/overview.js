// @ts-check
// The first page: the success rate, what needs attention, how much there is, and what changed last.

import { count, time } from "../lib/format.js";
import { useData } from "../lib/live.js";
import { usePolled } from "../lib/poll.js";
import { link } from "../lib/router.js";
import { html, useMemo } from "../lib/ui.js";
import { Icon } from "../parts/icon.js";
import { Heading, Show } from "../parts/page.js";
import { isMaintenance, rank, StatusBadge, StatusCounts } from "../parts/status.js";
import { Failures, figure, statusOf, successRate, total, Unmeasured, useTraffic } from "../parts/traffic.js";
import { FirstService } from "./first-service.js";

/** @typedef {import("../parts/status.js").Check} Check */
/** @typedef {import("../parts/traffic.js").Problem} Problem */
/** @typedef {import("../parts/traffic.js").Traffic} Traffic */
/** @typedef {{ Name: string, Total: number, Passing: number, Warning: number, Critical: number }} Counts */
/** @typedef {{ Nodes: Counts[], Services: Counts[], Checks: Counts[] }} Totals */
/** @typedef {{ Node: string, Client: string, Service: string, Resource: string, Reason: string }} Rejection */

export default function Overview() {
  const totals = useData("/v1/internal/ui/catalog-overview?stale", [["service"], ["node"]]);
  const { traffic, error } = useTraffic();
  return html`<${Heading} title="Overview" />
    <${Show} data=${totals} what="the catalog">
      ${(/** @type {Totals} */ all) => html`<div class="stack">
        ${all.Services.length > 0 && html`<${Figures} all=${all} traffic=${traffic} />`}
        ${all.Services.every(({ Name }) => Name === "consul") && !traffic?.Problems?.length
          ? html`<${FirstService} />`
          : html`<div class="overview-columns"><${Attention} services=${all.Services} problems=${traffic?.Problems} /><${Recent} /></div>`}
        <${Unmeasured} error=${error} />
      </div>`}
    <//>`;
}

/** @param {Counts[]} rows */
function sum(rows) {
  const add = (/** @type {"Passing" | "Warning" | "Critical"} */ field) => rows.reduce((total, row) => total + row[field], 0);
  return { passing: add("Passing"), warning: add("Warning"), critical: add("Critical") };
}

/** @param {{ traffic?: Traffic }} props */
function SuccessFigure({ traffic }) {
  const all = total(traffic?.Services ?? []);
  const problems = traffic?.Problems ?? [];
  const below = problems.length
    ? html`<${StatusBadge} status=${statusOf(problems[0])}>${count(problems.length, "service")} affected<//>`
    : html`<span class="soft">${!traffic ? "Unknown" : all.Rate ? `of ${figure(all.Rate)} calls/s` : "No calls reported"}</span>`;
  return html`<li class="lead"><a class="card" href=${link`topology`}><span class="soft">Success rate</span><strong>${successRate(all) || "–"}</strong>${below}</a></li>`;
}

/** @param {{ all: Totals, traffic?: Traffic }} props */
function Figures({ all: { Services, Nodes, Checks }, traffic }) {
  const byService = Services.map((row) => ({ ...row, Critical: Number(row.Critical > 0), Warning: Number(!row.Critical && row.Warning > 0), Passing: Number(!row.Critical && !row.Warning) }));
  const figures = [
    { label: "Services", of: "service", href: link`services`, total: Services.length, counts: sum(byService) },
    { label: "Instances", of: "instance", href: link`services`, total: Services.reduce((total, { Total }) => total + Total, 0), counts: sum(Services) },
    { label: "Nodes", of: "node", href: link`nodes`, total: Nodes[0]?.Total ?? 0, counts: sum(Nodes) },
    { label: "Checks", of: "check", href: link`nodes`, total: Checks.reduce((total, { Total }) => total + Total, 0), counts: sum(Checks) },
  ];
  return html`<ul class="figures">
    <${SuccessFigure} traffic=${traffic} />
    ${figures.map(
      ({ label, of, href, total, counts }) =>
        html`<li key=${label}><a class="card" href=${href}><span class="soft">${label}</span><strong>${total.toLocaleString("en")}</strong><${StatusCounts} counts=${counts} of=${of} /></a></li>`,
    )}
  </ul>`;
}

/** The most rows of what needs attention. */
const URGENT_MAX = 50;

/**
 * @typedef {object} Urgent a service or node with checks that do not pass, a service whose calls fail, or a client that rejects its configuration
 * @property {string} name
 * @property {string} href
 * @property {string} status
 * @property {string} what
 * @property {number} weight the heaviest rows come first
 * @property {string} [key] tells rows with the same link apart
 * @property {string} [message]
 * @property {Problem} [problem]
 */

/** @param {{ services: Counts[], problems?: Problem[] }} props */
function Attention({ services, problems }) {
  const critical = useData("/v1/health/state/critical?stale", [["service"], ["node"]]);
  const warning = useData("/v1/health/state/warning?stale", [["service"], ["node"]]);
  const ofChecks = useMemo(() => (critical.value && warning.value ? rows([...critical.value, ...warning.value], services) : undefined), [critical.value, warning.value, services]);
  /** @type {Rejection[]} */
  const rejections = usePolled("/v1/xds/rejections").value?.Rejections ?? [];
  const urgent = ofChecks && [...rejections.map(rowOfRejection), ...(problems ?? []).map(rowOfCalls), ...ofChecks].sort(byUrgency);
  return html`<section class="card">
    <h2>Needs attention</h2>
    ${urgent === undefined
      ? html`<div class="loading">Reading the checks …</div>`
      : urgent.length === 0
        ? html`<p class="calm"><${StatusBadge} status="passing">All checks pass<//></p>`
        : html`<ul class="urgent">
            ${urgent.slice(0, URGENT_MAX).map(
              ({ name, href, status, what, message, problem, key }) =>
                html`<li key=${key ?? href}>
                  <${StatusBadge} status=${status} />
                  <div>
                    <a href=${href}>${name}</a> <span class="soft">${what}</span>
                    ${problem ? html`<${Failures} problem=${problem} max=${3} />` : html`<p class="soft message">${message}</p>`}
                  </div>
                </li>`,
            )}
          </ul>
          ${urgent.length > URGENT_MAX && html`<p class="note">${urgent.length - URGENT_MAX} more: <a href="${link`services`}?filter=status:critical">critical services</a></p>`}`}
  </section>`;
}

/** @type {(a: Urgent, b: Urgent) => number} */
const byUrgency = (a, b) => b.weight - a.weight || rank(b.status) - rank(a.status) || a.name.localeCompare(b.name);

/** @type {(problem: Problem) => Urgent} */
const rowOfCalls = (problem) => ({ key: `calls ${problem.Service}`, name: problem.Service, href: link`services/${problem.Service}`, status: statusOf(problem), what: problem.Text, weight: problem.Critical ? 2 : 0, problem });

/** @type {(rejection: Rejection, place: number) => Urgent} */
const rowOfRejection = ({ Node, Client, Service, Resource, Reason }, place) => ({
  key: `rejection ${place}`,
  name: Client || "An xDS client",
  href: Service ? link`services/${Service}` : link`nodes/${Node}`,
  status: "critical",
  what: `rejected its configuration (${Resource})`,
  message: Reason,
  weight: 2,
});

/**
 * One row for each service or node.
 * @param {Check[]} checks
 * @param {Counts[]} services
 * @returns {Urgent[]}
 */
function rows(checks, services) {
  /** @type {Map<string, Check[]>} */
  const groups = new Map();
  for (const check of checks) {
    const key = check.ServiceName ? `s${check.ServiceName}` : `n${check.Node}`;
    groups.set(key, [...(groups.get(key) ?? []), check]);
  }
  const totals = new Map(services.map((row) => [row.Name, row]));
  return [...groups.entries()].map(([key, group]) => {
    const [worst] = group.sort((a, b) => rank(b.Status) - rank(a.Status));
    const name = key.slice(1);
    const maintenance = group.every(isMaintenance);
    const message = isMaintenance(worst) ? worst.Notes : `${worst.Name || worst.CheckID}: ${worst.Output.trim() || "no output yet"}`;
    if (key.startsWith("n")) return { name, href: link`nodes/${name}`, status: maintenance ? "maintenance" : worst.Status, what: "node", message, weight: 1 };
    const { Total, Critical } = totals.get(name) ?? { Total: 0, Critical: 0 };
    const down = Total > 0 && Critical === Total;
    const what = down ? "no usable instance" : maintenance ? `${count(group.length, "instance")} of ${Total} out of use` : Critical ? `${Critical} of ${count(Total, "instance")} critical` : count(group.length, "warning");
    return { name, href: link`services/${name}`, status: maintenance ? "maintenance" : worst.Status, what, message, weight: down ? 2 : 0 };
  });
}

/** @typedef {{ ID: number, Time: string, Kind: string, Action: string, Node?: string, Service?: string, ServiceID?: string, CheckID?: string, Name?: string, Output?: string }} Change */

/** The last entries of the change log. */
function Recent() {
  const data = useData("/v1/changes?limit=15", [["changes"]]);
  if (data.error) return null;
  /** @type {Change[]} */
  const changes = [...(data.value ?? [])].reverse();
  return html`<section class="card">
    <h2>Last changes</h2>
    ${changes.length
      ? html`<ul class="changes">${changes.map((change) => html`<li key=${change.ID}><time class="soft" datetime=${change.Time}>${time(change.Time)}</time><${Line} change=${change} /></li>`)}</ul>`
      : html`<p class="soft">None since this server started.</p>`}
  </section>`;
}

/** @param {{ change: Change }} props */
function Line({ change: { Kind, Action, Node, Service, ServiceID, Name, CheckID = "" } }) {
  const instance = Service && ServiceID && Node ? html`<a href=${link`services/${Service}/instances/${Node}/${ServiceID}`}>${ServiceID}</a>` : null;
  const node = Node ? html`<a href=${link`nodes/${Node}`}>${Node}</a>` : "a node";
  if (Kind === "check" && isMaintenance({ CheckID })) {
    return html`<span><${StatusBadge} status="maintenance">Maintenance<//> of ${instance ?? node} ${Action === "removed" ? "ended" : "started"}</span>`;
  }
  if (Kind === "check") return html`<span><${StatusBadge} status=${Action} /> ${Name} of ${instance ?? node}</span>`;
  if (Kind === "instance") return html`<span><${Icon} name="services" /> ${instance} ${Action}</span>`;
  if (Kind === "service") return html`<span><${Icon} name="services" /> <a href=${link`services/${Service ?? ""}`}>${Service}</a> ${Action}</span>`;
  if (Kind === "node") return html`<span><${Icon} name="nodes" /> ${node} ${Action}</span>`;
  return html`<span><${Icon} name="events" /> ${Kind} ${Action}${Node && html` ${node}`}</span>`;
}
