// @ts-check
// Who calls whom, as a picture and as a table.

import { matches, parseFilter } from "../../lib/filter.js";
import { count } from "../../lib/format.js";
import { usePolled } from "../../lib/poll.js";
import { link, useQuery } from "../../lib/router.js";
import { html } from "../../lib/ui.js";
import { Empty, Filter, Heading, IfReadable, Show } from "../../parts/page.js";
import { Calls, figure, HowToReport, OUTSIDE, RefusedReporters, successRate, toneOf, total } from "../../parts/traffic.js";
import { Graph } from "./graph.js";

/** @typedef {import("../../parts/traffic.js").Traffic} Traffic */

export default function Topology() {
  const data = usePolled("/v1/traffic");
  return html`<${Heading} title="Topology" />
    <${Show} data=${data} what="the traffic">${(/** @type {Traffic} */ traffic) => html`<${Reported} traffic=${traffic} /><${RefusedReporters} traffic=${traffic} />`}<//>`;
}

/** @param {{ traffic: Traffic }} props */
function Reported({ traffic }) {
  const { Edges, Incomplete } = traffic;
  const [text, setText] = useQuery("filter");
  const [focus, setFocus] = useQuery("service");
  if (!Edges.length) {
    return html`<${IfReadable} what="calls" needs=${["service"]}><${Empty} icon="topology" title="No calls reported">
      <p><${HowToReport} /></p>
    <//><//>`;
  }
  const terms = parseFilter(text);
  const edges = Edges.filter(({ Caller, Service, ErrorShare }) => {
    return [Caller, Service, ""].includes(focus) && matches(terms, { text: [Caller, Service], status: [toneOf(ErrorShare) || "passing"] });
  });
  const all = total(edges);
  return html`<div class="tools">
      <${Filter} label="Filter calls" hint="Name, -name, status:critical" value=${text} change=${setText} />
      ${focus && html`<span class="text">Calls to and from ${focus === OUTSIDE ? focus : html`<a href=${link`services/${focus}`}>${focus}</a>`}</span><button type="button" class="button" onClick=${() => setFocus("")}>Show all</button>`}
      <span class="soft">${text || focus ? `${edges.length} of ` : ""}${count(Edges.length, "pair")}, ${successRate(all) && `${successRate(all)} success, `}${figure(all.Rate)} calls/s</span>
    </div>
    <${Graph} edges=${edges} traffic=${traffic} focus=${focus} choose=${setFocus} />
    ${edges.length ? html`<${Calls} label="Calls" edges=${edges} incomplete=${Incomplete} />` : html`<${Empty} icon="search" title="No calls match" />`}`;
}
