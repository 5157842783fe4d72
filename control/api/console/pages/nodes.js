// @ts-check
// The list of nodes.

import { matches, parseFilter } from "../lib/filter.js";
import { byName, count } from "../lib/format.js";
import { useData } from "../lib/live.js";
import { link, useQuery } from "../lib/router.js";
import { html, useMemo } from "../lib/ui.js";
import { Empty, Filter, Heading, IfReadable, Show } from "../parts/page.js";
import { rank, StatusBadge, worst } from "../parts/status.js";
import { Table } from "../parts/table.js";

/** @typedef {import("../parts/status.js").Check} Check */
/**
 * @typedef {object} NodeRow
 * @property {string} Node
 * @property {string} Address
 * @property {Record<string, string> | null} Meta
 * @property {{ ID: string, Service: string, Address: string, Port: number, SocketPath?: string, Tags: string[] | null }[]} Services
 * @property {Check[]} Checks
 */

/** The checks of the node itself decide its status. @param {NodeRow} row */
export const nodeStatus = ({ Checks }) => worst(Checks.filter(({ ServiceID }) => !ServiceID));

/** @param {NodeRow} row */
const failing = ({ Checks }) => Checks.filter(({ Status }) => Status !== "passing").length;
/** @param {NodeRow} row */
const version = ({ Meta }) => Meta?.["consul-version"] ?? "";

/** @type {import("../parts/table.js").Column<NodeRow>[]} */
const COLUMNS = [
  { key: "name", label: "Node", cell: ({ Node }) => Node, order: (a, b) => byName(a.Node, b.Node) },
  {
    key: "status",
    label: "Status",
    width: "9rem",
    cell: (row) => html`<${StatusBadge} status=${nodeStatus(row)} />`,
    order: (a, b) => rank(nodeStatus(b)) - rank(nodeStatus(a)) || byName(a.Node, b.Node),
  },
  {
    key: "address",
    label: "Address",
    kind: "medium",
    cell: ({ Address }) => html`<span class="mono">${Address}</span>`,
    order: (a, b) => byName(a.Address, b.Address),
  },
  {
    key: "services",
    label: "Instances",
    kind: "number medium",
    width: "7rem",
    cell: ({ Services }) => Services.length,
    order: (a, b) => a.Services.length - b.Services.length,
  },
  {
    key: "failing",
    label: "Failing checks",
    kind: "number medium",
    width: "9rem",
    cell: (row) => failing(row) || html`<span class="soft">0</span>`,
    order: (a, b) => failing(b) - failing(a),
  },
  {
    key: "version",
    label: "Compatible with",
    kind: "wide",
    width: "10rem",
    cell: (row) => version(row) && `Consul ${version(row)}`,
    order: (a, b) => byName(version(a), version(b)),
  },
];

export default function Nodes() {
  const data = useData("/v1/internal/ui/nodes?stale", [["node"]]);
  const [text, setText] = useQuery("filter");
  const rows = useMemo(() => {
    const terms = parseFilter(text);
    return (data.value ?? []).filter((/** @type {NodeRow} */ row) =>
      matches(terms, {
        text: [row.Node, row.Address],
        nodes: [row.Node],
        status: [nodeStatus(row)],
        meta: row.Meta ?? {},
        tags: row.Services.map(({ Service }) => Service),
      }),
    );
  }, [data.value, text]);
  return html`<${Heading} title="Nodes" />
    <${Show} data=${data} what="the nodes">
      ${(/** @type {NodeRow[]} */ all) =>
        !all.length
          ? html`<${IfReadable} what="nodes" needs=${["node"]}><${Empty} icon="nodes" title="No node is registered yet" /><//>`
          : html`
        <div class="tools">
          <${Filter} label="Filter nodes" hint="Name, address, status:critical, meta.zone=a" value=${text} change=${setText} />
          <span class="soft">${text ? `${rows.length.toLocaleString("en")} of ` : ""}${count(all.length, "node")}</span>
        </div>
        ${
          rows.length
            ? html`<${Table} label="Nodes" rows=${rows} columns=${COLUMNS} rowKey=${nameOf} href=${hrefOf} sort="status" />`
            : html`<${Empty} icon="search" title="No node matches"><p><button type="button" class="button" onClick=${() => setText("")}>Clear the filter</button></p><//>`
        }
      `}
    <//>`;
}

/** @param {NodeRow} row */
const nameOf = ({ Node }) => Node;
/** @param {NodeRow} row */
const hrefOf = ({ Node }) => link`nodes/${Node}`;
