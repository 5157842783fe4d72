// @ts-check
// A node: its instances, its checks, and what it is.

import { find, url } from "../lib/api.js";
import { address, byName, count } from "../lib/format.js";
import { self, useData } from "../lib/live.js";
import { go, link } from "../lib/router.js";
import { html } from "../lib/ui.js";
import { Action, Names } from "../parts/action.js";
import { Checks } from "../parts/checks.js";
import { Empty, Heading, IfReadable, Properties, Show, Tabs } from "../parts/page.js";
import { StateBadge, urgency, useStates } from "../parts/states.js";
import { isMaintenance, StatusBadge } from "../parts/status.js";
import { Table } from "../parts/table.js";
import { subjectAt } from "./instance/decisions.js";
import { EndMaintenance, StartMaintenance } from "./instance/maintenance.js";
import { nodeStatus } from "./nodes.js";

/** @typedef {import("../parts/status.js").Check} Check */
/** @typedef {{ ID: string, Service: string, Address: string, Port: number, SocketPath?: string, Tags: string[] | null, Meta?: Record<string, string> | null }} Instance */
/** @typedef {import("./nodes.js").NodeRow & { ID: string, TaggedAddresses: Record<string, string> | null, Services: Instance[] }} Node */
/** @typedef {Instance & { state: import("../parts/states.js").State, at: string, node: string }} Row */
/** @typedef {import("../lib/change.js").Change} Change */
/** @typedef {import("../lib/change.js").Step} Step */

/** @type {import("../parts/table.js").Column<Row>[]} */
const COLUMNS = [
  { key: "id", label: "Instance", cell: ({ ID }) => ID, order: (a, b) => byName(a.ID, b.ID) },
  {
    key: "status",
    label: "Status",
    width: "9rem",
    cell: ({ state }) => html`<${StateBadge} of=${state} />`,
    order: (a, b) => urgency(a.state) - urgency(b.state) || byName(a.ID, b.ID),
  },
  {
    key: "service",
    label: "Service",
    kind: "medium",
    cell: ({ Service }) => html`<a href=${link`services/${Service}`}>${Service}</a>`,
    order: (a, b) => byName(a.Service, b.Service),
  },
  { key: "version", label: "Version", kind: "wide", width: "6.5rem", cell: ({ Meta }) => Meta?.version },
  { key: "address", label: "Address", cell: ({ at }) => html`<span class="mono">${at}</span>`, order: (a, b) => byName(a.at, b.at) },
  {
    key: "tags",
    label: "Tags",
    kind: "wide",
    cell: ({ Tags }) => (Tags ?? []).map((tag) => html`<span key=${tag} class="tag">${tag}</span>`),
  },
];

/** @param {{ params: { name: string, tab: string } }} props */
export default function NodePage({ params: { name, tab } }) {
  const data = useData(url`/v1/internal/ui/node/${name}?stale`, [["node", name]]);
  /** @type {Node | undefined} */
  const node = data.value;
  return html`<${Heading}
      title=${name}
      up=${{ label: "Nodes", href: link`nodes` }}
      facts=${node && html`<${StatusBadge} status=${nodeStatus(node)} /><span class="mono">${node.Address}</span><span>${count(node.Services.length, "instance")}</span>`}
    >
      ${node && html`<${Actions} node=${node} />`}
    <//>
    <${Show} data=${data} what="this node">
      ${(/** @type {Node} */ shown) => html`<${Details} node=${shown} tab=${tab} />`}
    <//>`;
}

/** @param {{ node: Node, tab: string }} props */
function Details({ node, tab }) {
  const states = useStates();
  const rows = node.Services.map((instance) => ({
    ...instance,
    node: node.Node,
    at: instance.SocketPath || address(instance.Address || node.Address, instance.Port),
    state: states.instance(node.Node, instance.ID),
  }));
  const of = (/** @type {Check} */ { ServiceID, ServiceName }) =>
    ServiceID ? html`<a href=${link`services/${ServiceName}/instances/${node.Node}/${ServiceID}`}>${ServiceID}</a>` : "the node";
  const tabs = [
    {
      key: "service-instances",
      label: html`Instances <span class="soft">${rows.length}</span>`,
      show: () =>
        rows.length
          ? html`<${Table} label="Instances on ${node.Node}" rows=${rows} columns=${COLUMNS} rowKey=${(/** @type {Row} */ { ID }) => ID} href=${(/** @type {Row} */ { Service, ID }) => link`services/${Service}/instances/${node.Node}/${ID}`} sort="status" />`
          : html`<${IfReadable} what="instances" needs=${["service"]}><${Empty} icon="services" title="No instances">Nothing is registered on this node.<//><//>`,
    },
    {
      key: "health-checks",
      label: html`Checks <span class="soft">${node.Checks.length}</span>`,
      show: () => html`<${Checks} checks=${node.Checks} instance=${of} />`,
    },
    {
      key: "metadata",
      label: "Metadata",
      show: () => html`<div class="columns">
        <section class="card"><h2>Addresses</h2><${Properties} of=${{ ID: node.ID || undefined, ...(node.TaggedAddresses ?? {}) }} /></section>
        <section class="card"><h2>Metadata</h2><${Properties} of=${node.Meta ?? {}} /></section>
      </div>`,
    },
  ];
  return html`<${Tabs} tabs=${tabs} chosen=${tab} href=${(/** @type {string} */ key) => link`nodes/${node.Node}/` + key} />`;
}

/** @param {{ node: Node }} props */
function Actions({ node }) {
  const place = { node: node.Node, id: "" };
  const instances = count(node.Services.length, "instance");
  return html`${
    node.Checks.some((check) => !check.ServiceID && isMaintenance(check))
      ? html`<${EndMaintenance} place=${place}><p>Callers and DNS use its ${instances} again if their checks pass.</p><//>`
      : html`<${StartMaintenance} place=${place}><p>Callers and DNS stop using all ${instances} on the node. They stay registered.</p><//>`
  }
    <${Remove} node=${node} />`;
}

/** @param {Node} node */
const hasRunningAgent = ({ Checks }) => Checks.some(({ CheckID, Status }) => CheckID === "serfHealth" && Status === "passing");

/** @param {{ node: Node }} props */
function Remove({ node }) {
  const name = node.Node;
  const look = async () => {
    const { host, index, filtered } = await subjectAt({ node: name, id: "" }).look();
    const sessions = await find(url`/v1/session/node/${name}`);
    const lost = [
      ...host.Services.map(
        (/** @type {Instance} */ { ID, Address, Port }) => `Instance ${ID} at ${address(Address || host.Address, Port)}`,
      ),
      ...host.Checks.map((/** @type {Check} */ { CheckID }) => `Check ${CheckID}`),
      ...(sessions.value ?? []).map((/** @type {any} */ { Name, ID }) => `Session ${Name || ID}`),
    ];
    return { host, lost, isUp: hasRunningAgent(host), index: Math.max(index, sessions.index), filtered: filtered || sessions.filtered };
  };
  const run = async (/** @type {Step} */ { write, state }) => {
    if (state.isUp) throw new Error("Its agent runs again.");
    await write(`/v1/catalog/deregister?if-unchanged=${state.index}`, { Node: name });
    go(link`nodes`);
  };
  return html`<${Action}
    name="node-remove"
    label="Remove"
    confirm="Remove the node"
    title="Remove ${name} from the catalog?"
    danger
    disabled=${hasRunningAgent(node) || name === self.value.node}
    why="Its agent runs and would register it again. Stop the agent first"
    look=${look}
    about=${(/** @type {any} */ { lost, isUp }) => [...lost, isUp ? "Its agent runs" : ""].join("\n")}
    run=${run}
    done="${name} is removed."
  >
    ${(
      /** @type {Change} */ { state: { host, lost, filtered } },
    ) => html`<p>The node leaves the catalog with ${count(host.Services.length, "instance")} and ${count(host.Checks.length, "check")}. Sessions on it end, and their locks become free.</p>
      <${Names} of=${lost} />
      ${filtered && html`<p class="problem">It has more that this token may not read. That is removed too.</p>`}`}
  <//>`;
}
