// @ts-check
// The servers with their leader, all members, the settings in effect, and the links to other datacenters.

import { send } from "../lib/api.js";
import { download } from "../lib/download.js";
import { datacenters } from "../lib/live.js";
import { html } from "../lib/ui.js";
import { Action } from "../parts/action.js";
import { Heading, Tabs } from "../parts/page.js";
import { Datacenters } from "./cluster/datacenters.js";
import { Members } from "./cluster/members.js";
import { Servers } from "./cluster/servers.js";
import { Settings } from "./cluster/settings.js";

export default function Cluster() {
  const tabs = [
    { key: "servers", label: "Servers", show: () => html`<${Servers} />` },
    { key: "members", label: "Members", show: () => html`<${Members} />` },
    { key: "settings", label: "Settings", show: () => html`<${Settings} />` },
  ];
  if (datacenters.value.length > 1) tabs.push({ key: "datacenters", label: "Datacenters", show: () => html`<${Datacenters} />` });
  return html`<${Heading} title="Cluster"><${SaveSnapshot} /><//><${Tabs} tabs=${tabs} />`;
}

function SaveSnapshot() {
  const run = async () =>
    download(`callboard-${new Date().toISOString().slice(0, 10)}.snap`, await (await send("GET", "/v1/snapshot")).blob());
  return html`<${Action} name="snapshot-save" label="Save a snapshot" title="Save a snapshot" confirm="Download" run=${run}>
    <p>Downloads the whole registry, with all keys and tokens: keep the file secret. <code>callboard snapshot restore</code> brings it back.</p>
  <//>`;
}
