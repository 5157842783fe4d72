// @ts-check
// The settings in effect: those of the node that answers, and those of the whole cluster.

import { useData } from "../../lib/live.js";
import { useQuery } from "../../lib/router.js";
import { html } from "../../lib/ui.js";
import { Filter, Show } from "../../parts/page.js";

/** @param {unknown} value */
const shown = (value) => (typeof value === "string" ? value || "–" : JSON.stringify(value));

export function Settings() {
  const [search, setSearch] = useQuery("q");
  const node = useData("/v1/agent/self", []);
  const cluster = useData("/v1/operator/autopilot/configuration", [["autopilot"]]);
  /** @param {{ title: string, of: Record<string, unknown> }} props */
  const List = ({ title, of }) => {
    const rows = Object.entries(of).filter(([name, value]) => `${name} ${shown(value)}`.toLowerCase().includes(search.toLowerCase()));
    return html`<section class="card">
      <h2>${title}</h2>
      <table class="plain">
        <thead><tr><th scope="col">Setting</th><th scope="col">Value</th></tr></thead>
        <tbody>${rows.map(([name, value]) => html`<tr key=${name}><th scope="row">${name}</th><td class="mono text">${shown(value)}</td></tr>`)}</tbody>
      </table>
      ${rows.length === 0 && html`<p class="soft">None fits.</p>`}
    </section>`;
  };
  return html`<div class="tools"><${Filter} value=${search} change=${setSearch} hint="Name or value" label="Filter the settings" /></div>
    <div class="stack">
      <${Show} data=${cluster} what="the settings of the cluster">
        ${(/** @type {Record<string, unknown>} */ { CreateIndex, ModifyIndex, ...settings }) => html`${List({ title: "Management of servers, for the whole cluster", of: settings })}`}
      <//>
      <${Show} data=${node} what="the settings of this node">
        ${(/** @type {any} */ { Config, DebugConfig }) => html`${List({ title: `Node ${Config.NodeName}`, of: { Version: Config.Version, ...DebugConfig } })}`}
      <//>
    </div>`;
}
