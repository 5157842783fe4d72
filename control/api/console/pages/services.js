// @ts-check
// The list of services and edges, the most urgent first.

import { url } from "../lib/api.js";
import { matches, metaExpression, parseFilter } from "../lib/filter.js";
import { byName, count } from "../lib/format.js";
import { useData } from "../lib/live.js";
import { link, useQuery } from "../lib/router.js";
import { html, useMemo } from "../lib/ui.js";
import { edgeNames, edgeOf, isSameName } from "../parts/edges.js";
import { Empty, Filter, Heading, Show } from "../parts/page.js";
import { StateBadge, Unjudged, urgency, useStates, wordsOf } from "../parts/states.js";
import { Table } from "../parts/table.js";
import { figure, successColumn, total, Unmeasured, useTraffic } from "../parts/traffic.js";
import { FirstService } from "./first-service.js";
import { ReleaseBadge, useReleases } from "./releases.js";

/** @typedef {{ Name: string, Tags: string[], Nodes: string[], Kind?: string, InstanceCount: number }} Summary */
/** @typedef {{ Name: string, Total: number, Passing: number, Warning: number, Critical: number }} Health instances by status */
/** @typedef {Summary & Health & { state: import("../parts/states.js").State, calls?: import("../parts/traffic.js").Rates, release?: import("./releases.js").Report }} Service */

/**
 * The row of an edge. Its processes stand for instances, and their hosts for nodes.
 * @param {string} Name
 * @param {import("../parts/traffic.js").Traffic} traffic
 */
function edgeRow(Name, traffic) {
  const { processes, missing, calls } = edgeOf(traffic, Name);
  const health = { Name, Total: processes.length, Passing: processes.length - missing, Warning: 0, Critical: missing };
  const Nodes = [...new Set(processes.map(({ Host }) => Host))];
  return { ...health, Kind: "edge", Tags: [], Nodes, InstanceCount: processes.length, calls: total(calls) };
}

/** @type {import("../parts/table.js").Column<Service>[]} */
const COLUMNS = [
  { key: "name", label: "Service", cell: ({ Name }) => Name, order: (a, b) => byName(a.Name, b.Name) },
  successColumn((/** @type {Service} */ { calls }) => calls),
  {
    key: "status",
    label: "Status",
    width: "8.5rem",
    cell: ({ state }) => html`<${StateBadge} of=${state} />`,
    order: (a, b) => urgency(a.state) - urgency(b.state) || byName(a.Name, b.Name),
  },
  {
    key: "usable",
    label: "Usable",
    kind: "number medium",
    width: "6rem",
    cell: ({ Total, Critical }) => html`${Total - Critical}<span class="soft"> of ${Total}</span>`,
    order: (a, b) => (a.Total - a.Critical) / a.Total - (b.Total - b.Critical) / b.Total || b.Total - a.Total,
  },
  {
    key: "rate",
    label: "Calls/s",
    kind: "number medium",
    width: "6rem",
    cell: ({ calls }) => (calls ? figure(calls.Rate) : html`<span class="soft">–</span>`),
    order: (a, b) => (a.calls?.Rate ?? 0) - (b.calls?.Rate ?? 0),
  },
  {
    key: "nodes",
    label: "Nodes",
    kind: "number wide",
    width: "6rem",
    cell: ({ Nodes }) => Nodes.length,
    order: (a, b) => a.Nodes.length - b.Nodes.length,
  },
  {
    key: "tags",
    label: "Tags",
    kind: "medium",
    cell: ({ Tags, Kind }) =>
      html`${Kind && html`<span class="tag strong">${Kind}</span>`}${Tags.map((tag) => html`<span key=${tag} class="tag">${tag}</span>`)}`,
  },
];

/** Only while there are releases. @type {import("../parts/table.js").Column<Service>} */
const RELEASE = {
  key: "release",
  label: "Release",
  kind: "medium",
  width: "10.5rem",
  cell: ({ release }) => release && html`<${ReleaseBadge} release=${release} />`,
};

export default function Services() {
  // They are read again in this order, and health changes most often.
  const states = useStates();
  const health = useData("/v1/internal/ui/catalog-overview?stale", [["service"]]);
  const summaries = useData("/v1/internal/ui/services?stale", [["service"]]);
  const { traffic, last, error } = useTraffic();
  const { releases } = useReleases();
  const columns = useMemo(() => (releases?.length ? COLUMNS.toSpliced(3, 0, RELEASE) : COLUMNS), [releases?.length]);
  const [text, setText] = useQuery("filter");
  const terms = useMemo(() => parseFilter(text), [text]);
  const expression = metaExpression(terms, "ServiceMeta");
  const withMeta = useData(expression ? url`/v1/catalog/services?stale&filter=${expression}` : null, [["service"]]);

  const registered = useMemo(() => {
    if (!summaries.value || !health.value) return undefined;
    /** @type {Map<string, Health>} */
    const byService = new Map(health.value.Services.map((/** @type {Health} */ row) => [row.Name, row]));
    const released = new Map(releases?.map((row) => [row.Service.toLowerCase(), row]));
    // Callers may spell a name in another case.
    const calls = new Map(traffic?.Services.map((row) => [row.Service.toLowerCase(), row]));
    return summaries.value.flatMap((/** @type {Summary} */ row) => {
      const [counts, folded] = [byService.get(row.Name), row.Name.toLowerCase()];
      if (!counts) return [];
      return [{ ...row, ...counts, calls: calls.get(folded), release: released.get(folded), state: states.service(row.Name) }];
    });
  }, [summaries.value, health.value, states, traffic, releases]);
  const all = useMemo(() => {
    if (!registered || !last) return registered;
    const names = edgeNames(last).filter((name) => !registered.some((/** @type {Service} */ { Name }) => isSameName(Name, name)));
    const edges = names.map((name) => ({ ...edgeRow(name, last), state: states.service(name) }));
    // Old figures would look current.
    return [...registered, ...edges.map((row) => (traffic ? row : { ...row, calls: undefined }))];
  }, [registered, traffic, last]);
  const rows = useMemo(
    () =>
      (all ?? []).filter((/** @type {Service} */ row) => {
        const status = [
          ...wordsOf(row.state),
          ...(row.Critical ? ["critical"] : []),
          ...(row.Warning ? ["warning"] : []),
          ...(row.Passing ? ["passing"] : []),
        ];
        return (
          matches(terms, { text: [row.Name], tags: row.Tags, nodes: row.Nodes, status }) &&
          (!expression || row.Name in (withMeta.value ?? {}))
        );
      }),
    [all, text, withMeta.value],
  );
  const data = { ...summaries, error: summaries.error ?? health.error, value: all };

  return html`<${Heading} title="Services" />
    <${Show} data=${data} what="the services">
      ${() =>
        !all.length
          ? html`<${FirstService} />`
          : html`
        <div class="tools">
          <${Filter} label="Filter services" hint="Name, tag:v2, status:critical, node:n1, meta.team=shop" value=${text} change=${setText} />
          <span class="soft">${text ? `${rows.length.toLocaleString("en")} of ` : ""}${count(all.length, "service")}</span>
        </div>
        ${
          rows.length > 0
            ? html`<${Table} label="Services" rows=${rows} columns=${columns} rowKey=${nameOf} href=${hrefOf} sort="status" />`
            : html`<${Empty} icon="search" title="No service matches">
              <p><button type="button" class="button" onClick=${() => setText("")}>Clear the filter</button></p>
            <//>`
        }
        ${registered.length === 1 && registered[0].Name === "consul" && !text && html`<${FirstService} />`}
        <${Unmeasured} error=${error} />
        <${Unjudged} states=${states} />
      `}
    <//>`;
}

/** @param {Service} row */
const nameOf = ({ Name }) => Name;
/** @param {Service} row */
const hrefOf = ({ Name }) => link`services/${Name}`;
