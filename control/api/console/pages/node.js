// @ts-check
// A node: its instances, its checks, and what it is.

import { url, write } from "../lib/api.js";
import { address, byName, count } from "../lib/format.js";
import { self, useData } from "../lib/live.js";
import { go, link } from "../lib/router.js";
import { html, useState } from "../lib/ui.js";
import { Action } from "../parts/action.js";
import { Checks } from "../parts/checks.js";
import { Empty, Heading, IfReadable, Properties, Show, Tabs } from "../parts/page.js";
import { StateBadge, urgency, useStates } from "../parts/states.js";
import { isMaintenance, StatusBadge } from "../parts/status.js";
import { Table } from "../parts/table.js";
import { endMaintenance, startMaintenance } from "./instance/decisions.js";
import { nodeStatus } from "./nodes.js";

/** @typedef {import("../parts/status.js").Check} Check */
/** @typedef {{ ID: string, Service: string, Address: string, Port: number, SocketPath?: string, Tags: string[] | null, Meta?: Record<string, string> | null }} Instance */
/** @typedef {import("./nodes.js").NodeRow & { ID: string, TaggedAddresses: Record<string, string> | null, Services: Instance[] }} Node */
/** @typedef {Instance & { state: import("../parts/states.js").State, at: string, node: string }} Row */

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
  const [reason, setReason] = useState("");
  const name = node.Node;
  const hasAgent = node.Checks.some(({ CheckID }) => CheckID === "serfHealth");
  const isUp = hasAgent && node.Checks.some(({ CheckID, Status }) => CheckID === "serfHealth" && Status === "passing");
  const instances = count(node.Services.length, "instance");
  const remove = async () => {
    await write("/v1/catalog/deregister", { Node: name });
    go(link`nodes`);
  };
  return html`
    ${
      node.Checks.some((check) => !check.ServiceID && isMaintenance(check))
        ? html`<${Action} label="End maintenance" title="End maintenance of ${name}?" run=${() => endMaintenance(name, "")} done="Maintenance has ended.">Callers and DNS use its ${instances} again if their checks pass.<//>`
        : html`<${Action} label="Maintenance" confirm="Start maintenance" title="Take ${name} out of use?" run=${() => startMaintenance(name, "", reason)} done="${name} is in maintenance.">
          <p>Callers and DNS stop using all ${instances} on the node. They stay registered.</p>
          <label class="field"><span>Reason</span><input value=${reason} autofocus onInput=${(/** @type {{ currentTarget: HTMLInputElement }} */ event) => setReason(event.currentTarget.value)} /></label>
        <//>`
    }
    <${Action}
      label="Remove"
      confirm="Remove the node"
      title="Remove ${name} from the catalog?"
      danger
      disabled=${isUp || name === self.value.node}
      why="Its agent runs and would register it again. Stop the agent first"
      run=${remove}
      done="${name} is removed."
    >
      <p>The node leaves the catalog with ${instances} and ${count(node.Checks.length, "check")}. Sessions on it end, and their locks become free.</p>
    <//>`;
}
