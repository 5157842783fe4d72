// @ts-check
// The first page: the success rate, what needs attention, how much there is, and what changed last.

import { url } from "../lib/api.js";
import { count } from "../lib/format.js";
import { useData } from "../lib/live.js";
import { usePolled } from "../lib/poll.js";
import { link } from "../lib/router.js";
import { html } from "../lib/ui.js";
import { isEdge } from "../parts/edges.js";
import { Heading, Show } from "../parts/page.js";
import { countsOf, useStates } from "../parts/states.js";
import { StatusBadge, StatusCounts } from "../parts/status.js";
import { Failures, figure, statusOf, successRate, total, Unmeasured, useTraffic, YoungHistory } from "../parts/traffic.js";
import { FirstService } from "./first-service.js";
import { LastChanges } from "./last-changes.js";
import { Releases } from "./releases.js";

/** @typedef {import("../parts/traffic.js").Traffic} Traffic */
/** @typedef {{ Name: string, Total: number, Passing: number, Warning: number, Critical: number }} Counts */
/** @typedef {{ Nodes: Counts[], Services: Counts[], Checks: Counts[] }} Totals */
/** @typedef {{ Severity: string, Kind: string, Subject: string, Text: string, Headline?: string, Remedy: string, Service: string, Node: string, CausedBy?: string }} Urgent */

export default function Overview() {
  const totals = useData("/v1/internal/ui/catalog-overview?stale", [["service"], ["node"]]);
  const judged = usePolled("/v1/status/problems");
  const { traffic, error } = useTraffic();
  const hasProblems = judged.value?.Problems.length > 0;
  const isNew = totals.value?.Services.every((/** @type {Counts} */ { Name }) => Name === "consul") && !hasProblems;
  // The problems do not wait for the catalog, which they may explain.
  return html`<${Heading} title="Overview" />
    <div class="stack">
      <${Show} data=${totals} what="the catalog">${(/** @type {Totals} */ all) => all.Services.length > 0 && html`<${Figures} all=${all} traffic=${traffic} />`}<//>
      ${!hasProblems && html`<${Releases} />`}
      ${
        isNew
          ? html`<${FirstService} />`
          : (totals.value || hasProblems) &&
            html`<div class="overview-columns">
              <div class="stack"><${Attention} judged=${judged} traffic=${traffic} />${hasProblems && html`<${Releases} />`}</div>
              <${LastChanges} />
            </div>`
      }
      <${Unmeasured} error=${error} />
    </div>`;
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
  const volume = html`<span class="soft">${!traffic ? "Unknown" : all.Rate ? `of ${figure(all.Rate)} calls/s` : "No calls reported"}</span>`;
  const affected =
    problems.length > 0 && html`<${StatusBadge} status=${statusOf(problems[0])}>${count(problems.length, "service")} affected<//>`;
  const unreported =
    all.Rate > 0 && traffic?.Unreported && html`<span class="soft">${count(traffic.Unreported.length, "service")} not reported</span>`;
  return html`<li class="lead"><a class="card" href=${link`topology`}><span class="soft">Success rate</span><strong>${successRate(all) || "–"}</strong>${volume}${affected}${unreported}</a></li>`;
}

/** @param {{ all: Totals, traffic?: Traffic }} props */
function Figures({ all: { Services, Nodes, Checks }, traffic }) {
  const states = useStates().data.value;
  const { Passing: passing = 0, Warning: warning = 0, Critical: critical = 0, Maintenance: maintenance = 0 } = states ?? {};
  const instances = Services.reduce((total, { Total }) => total + Total, 0);
  const unhealthy = states?.UnhealthyInstances ?? [];
  const checks = sum(Checks);
  checks.critical = Math.max(0, checks.critical - (states?.ExcusedChecks ?? 0));
  const figures = [
    {
      label: "Services",
      of: "service",
      href: link`services`,
      total: passing + warning + critical + maintenance || Services.length,
      counts: { passing, warning, critical, maintenance },
    },
    {
      label: "Instances",
      of: "instance",
      href: link`services`,
      total: instances,
      counts: { ...countsOf(unhealthy), passing: states && Math.max(0, instances - unhealthy.length) },
    },
    { label: "Nodes", of: "node", href: link`nodes`, total: Nodes[0]?.Total ?? 0, counts: sum(Nodes) },
    { label: "Checks", of: "check", href: link`nodes`, total: Checks.reduce((total, { Total }) => total + Total, 0), counts: checks },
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

/** @param {{ judged: import("../lib/live.js").Data, traffic?: Traffic }} props */
function Attention({ judged, traffic }) {
  /** @type {Urgent[]} */
  const causes = judged.value?.Problems.filter((/** @type {Urgent} */ { CausedBy }) => !CausedBy) ?? [];
  return html`<section class="card">
    <h2>Needs attention</h2>
    <${Show} data=${judged} what="the problems">
      ${(/** @type {{ Hidden: { What: string }[] }} */ { Hidden }) => html`
        ${
          causes.length === 0
            ? html`<p class="calm"><${StatusBadge} status="passing">No problems${Hidden.length > 0 && " as far as visible"}<//></p>`
            : html`<ul class="urgent">${causes.slice(0, URGENT_MAX).map((urgent) => html`<${UrgentRow} urgent=${urgent} traffic=${traffic} />`)}</ul>`
        }
        ${causes.length > URGENT_MAX && html`<p class="note">${causes.length - URGENT_MAX} more: <a href="${link`services`}?filter=status:critical">critical services</a></p>`}
        <${YoungHistory} traffic=${traffic} />
        ${Hidden.length > 0 && html`<p class="note">Not visible with this token: ${Hidden.map(({ What }) => What).join(", ")}</p>`}`}
    <//>
  </section>`;
}

/** The kinds that also speak for the failing calls to their service. */
const OUTAGES = ["calls", "service_down", "crash_loop"];

/** The tab of a service at which the next step begins. @type {Record<string, string>} */
const TABS = { calls: "/calls", check: "/checks", service_down: "/checks" };

/** @param {{ urgent: Urgent, traffic?: Traffic }} props */
function UrgentRow({ urgent: { Severity, Kind, Subject, Text, Headline, Remedy, Service, Node }, traffic }) {
  // A worker has no page of its own.
  const ofService =
    Kind === "vanished" && !isEdge(traffic, Service) ? link`topology` + url`?service=${Service}` : link`services/${Service}`;
  const href = Service ? ofService : Node ? link`nodes/${Node}` : link`cluster`;
  const details = OUTAGES.includes(Kind) ? traffic?.Problems?.find((problem) => problem.Service === Service) : undefined;
  const tab = details?.PrecededBy?.EntryKind ? "/history" : (Service && TABS[Kind]) || "";
  return html`<li data-kind=${Kind}>
    <${StatusBadge} status=${Kind === "maintenance" ? Kind : Severity} />
    <div>
      <a href=${href}>${Subject === `service ${Service}` ? Service : Subject}</a> <span>${Headline ?? Text}</span>
      ${details && html`<${Failures} problem=${details} max=${3} />`}
      <p class="soft next">Next step: <a href=${href + tab}>${Remedy}</a></p>
    </div>
  </li>`;
}
