// @ts-check
// An instance: what it is, its checks with their past, and what an operator can do with it.

import { url } from "../../lib/api.js";
import { self, useData } from "../../lib/live.js";
import { link } from "../../lib/router.js";
import { html } from "../../lib/ui.js";
import { Checks } from "../../parts/checks.js";
import { Empty, Heading, IfReadable, Properties, Show } from "../../parts/page.js";
import { StateBadge, useStates } from "../../parts/states.js";
import { isHold, isMaintenance, StatusBadge } from "../../parts/status.js";
import { addressOf, versionOf } from "../service/instances.js";
import { Timeline } from "../service/timeline.js";
import { Actions } from "./actions.js";
import { isDrained } from "./decisions.js";
import { History } from "./history.js";
import { keeperOf } from "./keeper.js";

/** @typedef {import("../service/service.js").Entry} Entry */

/** @param {{ params: { name: string, node: string, id: string } }} props */
export default function Instance({ params: { name, node, id } }) {
  const filter = `Service.ID == ${JSON.stringify(id)} and Node.Node == ${JSON.stringify(node)}`;
  const data = useData(url`/v1/health/service/${name}?stale&filter=${filter}`, [["service", name]]);
  /** @type {Entry | undefined} */
  const entry = data.value?.[0];
  const state = useStates().instance(entry?.Node.Node ?? node, id);
  const keeper = entry && keeperOf(entry, self.value.node);
  return html`<${Heading}
      title=${id}
      up=${{ label: name, href: link`services/${name}` }}
      facts=${entry && html`<${StateBadge} of=${state}>${isDrained(entry.Checks) && "Drained"}<//>${versionOf(entry) && html`<span class="text">version ${versionOf(entry)}</span>`}<span class="mono">${addressOf(entry)}</span><span>on <a href=${link`nodes/${node}`}>${node}</a></span>`}
    >
      ${entry && keeper && keeper.kind !== "cluster" && html`<${Actions} entry=${entry} keeper=${keeper} />`}
    <//>
    <${Show} data=${data} what="this instance">
      ${() =>
        entry && keeper
          ? html`<${Details} entry=${entry} keeper=${keeper} />`
          : html`<${IfReadable} what="instances" needs=${["service", "node"]}><${Empty} title="Not registered">
              <p>${name} has no instance ${id} on ${node}.</p>
              <p><a href=${link`services/${name}`}>All instances of ${name}</a></p>
            <//><//>`}
    <//>`;
}

/** Only a TTL check gets heartbeats; it turns critical when one is late. @param {Entry["Checks"]} checks */
function heartbeat(checks) {
  const beating = checks.filter(({ Type, ServiceID }) => Type === "ttl" && ServiceID);
  if (!beating.length) return "none: it has no TTL check";
  const critical = beating.find(({ Status }) => Status === "critical");
  const word = !critical ? "In time" : critical.Output.startsWith("TTL expired") ? "Overdue" : "Missing or failing";
  return html`<${StatusBadge} status=${critical ? "critical" : "passing"}>${word}<//>`;
}

/** @param {{ entry: Entry, keeper: import("./keeper.js").Keeper }} props */
function Details({ entry, keeper }) {
  const { Service } = entry;
  const maintenance = entry.Checks.find(isMaintenance);
  const checks = entry.Checks.filter((check) => !isMaintenance(check));
  const meta = Service.Meta ?? {};
  return html`<div class="stack">
    ${
      maintenance &&
      html`<div class="card maintenance-note">
      <${StatusBadge} status="maintenance" children=${isHold(maintenance) ? "Held back" : undefined} /><span class="text">${maintenance.Notes}</span><${History} check=${maintenance} />
    </div>`
    }
    <${Timeline} name=${Service.Service} instance=${{ id: Service.ID, node: entry.Node.Node }} />
    <div class="columns">
      <section class="card">
        <h2>Registration</h2>
        <${Properties}
          of=${{
            "Kept by": keeper.text,
            Heartbeat: heartbeat(checks),
            Address: html`<span class="mono">${addressOf(entry)}</span>`,
            Weight: `${Service.Weights.Passing}, in warning ${Service.Weights.Warning}`,
            Tags: Service.Tags?.length ? Service.Tags.map((tag) => html`<span key=${tag} class="tag">${tag}</span>`) : "none",
            Kind: Service.Kind || undefined,
          }}
        />
      </section>
      <section class="card"><h2>Metadata</h2><${Properties} of=${meta} none="None. Routing rules can select instances by it." /></section>
    </div>
    <section><h2 class="section">Checks</h2>
      ${checks.length ? html`<${Checks} checks=${checks} history=${(/** @type {any} */ check) => html`<${History} check=${check} />`} />` : html`<p class="soft">None, so the instance counts as passing.</p>`}
    </section>
  </div>`;
}
