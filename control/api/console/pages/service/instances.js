// @ts-check
// The instances of a service.

import { matches, parseFilter } from "../../lib/filter.js";
import { address, byName, count } from "../../lib/format.js";
import { link, useQuery } from "../../lib/router.js";
import { html, useMemo } from "../../lib/ui.js";
import { Empty, Filter, IfReadable } from "../../parts/page.js";
import { StateBadge, urgency, wordsOf } from "../../parts/states.js";
import { isMaintenance, rank } from "../../parts/status.js";
import { Table } from "../../parts/table.js";
import { successColumn } from "../../parts/traffic.js";
import { isDrained } from "../instance/decisions.js";

/** @typedef {import("./service.js").Entry} Entry */
/** @typedef {import("../../parts/traffic.js").Endpoint} Endpoint */
/** @typedef {Entry & { calls?: Endpoint, state: import("../../parts/states.js").State }} Row */

/** @param {Entry} entry */
export const addressOf = ({ Node, Service }) => Service.SocketPath || address(Service.Address || Node.Address, Service.Port);

/** The metadata by which a release finds its instances. @param {Entry} entry */
export const versionOf = ({ Service }) => Service.Meta?.version ?? "";

/** What a reader should know first: the reason for maintenance, or the output of the worst check. @param {Entry} entry */
function message({ Checks }) {
  const maintenance = Checks.find(isMaintenance);
  if (maintenance) return maintenance.Notes;
  const bad = Checks.filter(({ Status }) => Status !== "passing").sort((a, b) => rank(b.Status) - rank(a.Status));
  return bad.length ? `${bad[0].Name || bad[0].CheckID}: ${bad[0].Output.trim()}` : "";
}

/** @type {import("../../parts/table.js").Column<Row>[]} */
const COLUMNS = [
  { key: "id", label: "Instance", cell: ({ Service }) => Service.ID, order: (a, b) => byName(a.Service.ID, b.Service.ID) },
  successColumn((/** @type {Row} */ { calls }) => calls),
  {
    key: "status",
    label: "Status",
    width: "8.5rem",
    cell: ({ state, Checks }) => html`<${StateBadge} of=${state}>${isDrained(Checks) && "Drained"}<//>`,
    order: (a, b) => urgency(a.state) - urgency(b.state) || byName(a.Service.ID, b.Service.ID),
  },
  {
    key: "version",
    label: "Version",
    kind: "medium",
    width: "6.5rem",
    cell: (row) => html`<span title=${versionOf(row)}>${versionOf(row)}</span>`,
    order: (a, b) => byName(versionOf(a), versionOf(b)),
  },
  {
    key: "address",
    label: "Address",
    kind: "medium",
    width: "11.5rem",
    cell: (row) => html`<span class="mono">${addressOf(row)}</span>`,
    order: (a, b) => byName(addressOf(a), addressOf(b)),
  },
  {
    key: "node",
    label: "Node",
    kind: "wide",
    width: "9rem",
    cell: ({ Node }) => html`<a href=${link`nodes/${Node.Node}`}>${Node.Node}</a>`,
    order: (a, b) => byName(a.Node.Node, b.Node.Node),
  },
  {
    key: "weight",
    label: "Weight",
    kind: "number wide",
    width: "5.5rem",
    cell: ({ Service }) => Service.Weights.Passing,
    order: (a, b) => a.Service.Weights.Passing - b.Service.Weights.Passing,
  },
  {
    key: "tags",
    label: "Tags",
    kind: "wide",
    width: "8rem",
    cell: ({ Service }) => (Service.Tags ?? []).map((tag) => html`<span key=${tag} class="tag">${tag}</span>`),
  },
  {
    key: "message",
    label: "Message",
    kind: "medium",
    cell: (row) => html`<span class="soft" title=${message(row)}>${message(row).slice(0, 200)}</span>`,
  },
];

/** @param {{ entries: Entry[], name: string, endpoints?: Endpoint[], states: import("../../parts/states.js").States }} props */
export function Instances({ entries, name, endpoints, states }) {
  const [text, setText] = useQuery("filter");
  const rows = useMemo(() => {
    const terms = parseFilter(text);
    const calls = new Map(endpoints?.map((row) => [`${row.Node} ${row.ID}`, row]));
    return entries
      .map((entry) => ({
        ...entry,
        calls: calls.get(`${entry.Node.Node} ${entry.Service.ID}`),
        state: states.instance(entry.Node.Node, entry.Service.ID),
      }))
      .filter((entry) => {
        const { Node, Service, state } = entry;
        return matches(terms, {
          text: [Service.ID, addressOf(entry)],
          tags: Service.Tags ?? [],
          nodes: [Node.Node],
          status: wordsOf(state),
          meta: Service.Meta ?? {},
        });
      });
  }, [entries, text, endpoints, states]);
  // Columns that would be empty leave their room to the others.
  const unused = [!entries.some(versionOf) && "version", !entries.some(({ Service }) => Service.Tags?.length) && "tags"];
  if (!entries.length)
    return html`<${IfReadable} what="instances" needs=${["service", "node"]}><${Empty} icon="services" title="No instances">None is registered under this name.<//><//>`;
  return html`<div class="tools">
      <${Filter} label="Filter instances" hint="ID, address, tag:v2, status:critical, node:n1, meta.zone=a" value=${text} change=${setText} />
      <span class="soft">${text ? `${rows.length.toLocaleString("en")} of ` : ""}${count(entries.length, "instance")}</span>
    </div>
    <${Table}
      label="Instances of ${name}"
      rows=${rows}
      columns=${COLUMNS.filter(({ key }) => !unused.includes(key))}
      rowKey=${(/** @type {Entry} */ { Node, Service }) => `${Node.Node} ${Service.ID}`}
      href=${(/** @type {Entry} */ { Node, Service }) => link`services/${Service.Service}/instances/${Node.Node}/${Service.ID}`}
      sort="status"
    />`;
}
