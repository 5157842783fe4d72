// @ts-check
// A service: its success rate, its instances, its calls, its checks, its routing rules with their history, and its callers.
// An edge has its page here, too.

import { token, url } from "../../lib/api.js";
import { count } from "../../lib/format.js";
import { mayReadAll, useMayWrite } from "../../lib/identity.js";
import { useData } from "../../lib/live.js";
import { usePolled } from "../../lib/poll.js";
import { link } from "../../lib/router.js";
import { html, useMemo } from "../../lib/ui.js";
import { Checks } from "../../parts/checks.js";
import { isEdge } from "../../parts/edges.js";
import { Empty, Heading, IfReadable, Show, Tabs } from "../../parts/page.js";
import { countsOf, StateBadge, Unjudged, useStates } from "../../parts/states.js";
import { StatusBadge, StatusCounts } from "../../parts/status.js";
import { Cause, Failures, figure, RefusedReporters, statusOf, Success, total, Unmeasured, useTraffic } from "../../parts/traffic.js";
import { Callers } from "./callers.js";
import { ServiceCalls } from "./calls.js";
import { Edge, EdgeFacts } from "./edge.js";
import { History } from "./history.js";
import { Instances } from "./instances.js";
import { OPEN, Release, useRelease } from "./release.js";
import { StartRelease } from "./release-form.js";
import { Routing } from "./routing.js";
import { Timeline } from "./timeline.js";

/** @typedef {import("../../parts/status.js").Check} Check */
/**
 * @typedef {object} Entry
 * @property {{ Node: string, Address: string, Meta: Record<string, string> | null }} Node
 * @property {{ ID: string, Service: string, Kind?: string, Address: string, Port: number, SocketPath?: string, Tags: string[] | null,
 *   Meta: Record<string, string> | null, Weights: { Passing: number, Warning: number }, Proxy?: any, CreateIndex: number, ModifyIndex: number }} Service
 * @property {Check[]} Checks
 */

/** @param {{ params: { name: string, tab: string } }} props */
export default function Service({ params: { name, tab } }) {
  const data = useData(url`/v1/health/service/${name}?stale`, [["service", name]]);
  /** @type {Entry[] | undefined} */
  const entries = data.value;
  const { traffic, last, error } = useTraffic(name);
  const hasEdge = isEdge(last, name);
  const edgeData = usePolled(hasEdge ? url`/v1/traffic?caller=${name}` : null);
  const { release, error: releaseError } = useRelease(entries?.length ? name : null);
  const mayWrite = useMayWrite("service", name);
  const mayRelease = mayWrite && Boolean(entries?.length) && !(release?.InRules && OPEN.includes(release.Current.State));
  const [calls, problem] = [total(traffic?.Services ?? []), traffic?.Problems?.[0]];
  const open = traffic?.Services[0]?.Connections?.Open ?? 0;
  const states = useStates();
  const counts = countsOf(entries?.map(({ Node, Service }) => states.instance(Node.Node, Service.ID)) ?? []);
  const checks = useMemo(() => uniqueChecks(entries ?? []), [entries]);
  const failing = checks.filter(({ Status }) => Status !== "passing").length;
  const tabs = [
    {
      key: "instances",
      label: html`Instances <span class="soft">${entries?.length}</span>`,
      show: () =>
        html`<${Timeline} name=${name} /><${Instances} entries=${entries} name=${name} endpoints=${traffic?.Endpoints} states=${states} />`,
    },
    { key: "calls", label: "Calls", show: () => html`<${ServiceCalls} name=${name} traffic=${traffic} />` },
    { key: "checks", label: failing ? `Checks, ${failing} failing` : "Checks", show: () => html`<${AllChecks} checks=${checks} />` },
    { key: "routing", label: "Routing", show: () => html`<${Routing} name=${name} instances=${entries} />` },
    { key: "callers", label: "Callers", show: () => html`<${Callers} name=${name} />` },
    { key: "history", label: "History", show: () => html`<${History} name=${name} />` },
  ];
  const showEdge = () => html`<${Edge} name=${name} data=${edgeData} />`;
  if (hasEdge) tabs.splice(1, 0, { key: "edge", label: "Edge", show: showEdge });

  // Without instances, only the traffic report tells an edge from an unknown name.
  const isUndecided = !entries?.length && !last && !error;
  const isOnlyEdge = hasEdge && !entries?.length;
  const needsSignIn = !token.value && !entries?.length && mayReadAll(["service", "node"]) === false;
  const facts = isOnlyEdge
    ? edgeData.value && !edgeData.error && html`<${EdgeFacts} name=${name} traffic=${edgeData.value} />`
    : entries &&
      !isUndecided &&
      !needsSignIn &&
      html`${calls.Rate > 0 && html`<span><${Success} of=${calls} /> success, ${figure(calls.Rate)} calls/s</span>`}${open > 0 && html`<span>${count(open, "open connection")}</span>`}<span>${count(entries.length, "instance")}</span><${StatusCounts} counts=${counts} of="instance" />`;

  return html`<${Heading}
      title=${name}
      up=${{ label: "Services", href: link`services` }}
      facts=${facts && html`${(hasEdge || Boolean(entries?.length)) && html`<${StateBadge} of=${states.service(name)} />`}${facts}`}
    >
      ${mayRelease && html`<${StartRelease} name=${name} instances=${entries} />`}
    <//>
    ${release?.InRules && html`<${Release} release=${release} />`}
    ${problem && html`<section class="card call-problem" aria-label="Failing calls"><${StatusBadge} status=${statusOf(problem)}>${problem.Text}<//><${Cause} problem=${problem} /><${Failures} problem=${problem} max=${5} /></section>`}
    <${Show} data=${isUndecided ? { ...data, value: undefined } : data} what="this service">
      ${() => (isOnlyEdge ? showEdge() : needsSignIn ? html`<${IfReadable} what="services" needs=${["service", "node"]} />` : html`<${Tabs} tabs=${tabs} chosen=${tab === "topology" || tab === "intentions" ? "callers" : tab} href=${(/** @type {string} */ key) => link`services/${name}/` + key} />`)}
    <//>
    ${releaseError && html`<p class="note">The release cannot be read: ${releaseError.message}</p>`}
    <${RefusedReporters} traffic=${traffic} />
    <${Unjudged} states=${states} />
    <${Unmeasured} error=${error} />`;
}

/** Each instance repeats the checks of its node. @param {Entry[]} entries */
function uniqueChecks(entries) {
  /** @type {Map<string, Check>} */
  const found = new Map();
  for (const { Checks } of entries) for (const check of Checks) found.set(`${check.Node} ${check.CheckID}`, check);
  return [...found.values()];
}

/** The most checks that are listed; the failing ones come first. */
const CHECKS_MAX = 100;

/** @param {{ checks: Check[] }} props */
function AllChecks({ checks }) {
  if (!checks.length)
    return html`<${IfReadable} what="checks" needs=${["service", "node"]}><${Empty} title="No checks">Without a check, an instance counts as passing.<//><//>`;
  const shown = [...checks].sort((a, b) => Number(a.Status === "passing") - Number(b.Status === "passing")).slice(0, CHECKS_MAX);
  const of = (/** @type {Check} */ { Node, ServiceID, ServiceName }) =>
    ServiceID
      ? html`<a href=${link`services/${ServiceName}/instances/${Node}/${ServiceID}`}>${ServiceID}</a> on ${Node}`
      : html`<a href=${link`nodes/${Node}`}>${Node}</a>`;
  return html`<${Checks} checks=${shown} instance=${of} />
    ${checks.length > shown.length && html`<p class="note">${count(checks.length - shown.length, "passing check")} more.</p>`}`;
}
