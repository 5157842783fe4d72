// @ts-check
// What happens now: the change log, and user events with a form to fire one.

import { url } from "../lib/api.js";
import { count, time } from "../lib/format.js";
import { bytes, keyPage, text } from "../lib/kv.js";
import { useData } from "../lib/live.js";
import { link, useQuery } from "../lib/router.js";
import { html } from "../lib/ui.js";
import { Action, Input } from "../parts/action.js";
import { Icon } from "../parts/icon.js";
import { Code, Empty, Filter, Heading, IfReadable, Show, Tabs } from "../parts/page.js";
import { StatusBadge } from "../parts/status.js";

export default function Events() {
  const tabs = [
    { key: "changes", label: "Changes", show: () => html`<${Changes} />` },
    { key: "events", label: "User events", show: () => html`<${Fired} />` },
  ];
  return html`<${Heading} title="Events"><${Fire} /><//><${Tabs} tabs=${tabs} />`;
}

/**
 * @typedef {{
 *   ID: number, Time: string, Kind: string, Action: string, Node?: string, Service?: string, ServiceID?: string, CheckID?: string,
 *   Name?: string, Before?: string, Output?: string, Address?: string, Key?: string
 * }} Change
 */

const KINDS = { "": "All", check: "Checks", service: "Services", node: "Nodes", key: "Keys", leader: "Leader" };

/** The kinds of rows that a choice includes. @type {Record<string, string>} */
const QUERY = { service: "kind=service&kind=instance", leader: "kind=leader&kind=registry" };

function Changes() {
  const [kind, setKind] = useQuery("kind");
  const [search, setSearch] = useQuery("q");
  const data = useData(`/v1/changes?limit=500${kind && `&${QUERY[kind] ?? url`kind=${kind}`}`}`, [["changes"]]);
  return html`<div class="tools">
      <${Filter} value=${search} change=${setSearch} hint="Service, node, key or output" label="Filter the changes" />
      <fieldset class="choice">
        <legend>Kind</legend>
        ${Object.entries(KINDS).map(
          ([key, label]) =>
            html`<label key=${key}><input type="radio" name="kind" checked=${key === kind} onChange=${() => setKind(key)} /><span>${label}</span></label>`,
        )}
      </fieldset>
    </div>
    <${Show} data=${data} what="the changes">
      ${(/** @type {Change[]} */ changes) => {
        const shown = changes.filter((change) => Object.values(change).join(" ").toLowerCase().includes(search.toLowerCase())).reverse();
        if (!shown.length) {
          return html`<${IfReadable} what="changes" needs=${["service", "node", "key"]}><${Empty} icon="events" title=${changes.length ? "None fits" : "Nothing has changed yet"}>
            <p>The server that shows this page keeps the last changes in memory, from its start on.</p>
          <//><//>`;
        }
        return html`<ol class="feed" aria-label="Changes, the latest first">${shown.map((change) => html`<${Row} key=${change.ID} change=${change} />`)}</ol>`;
      }}
    <//>`;
}

/** @param {{ change: Change }} props */
function Row({ change }) {
  const { Time, Output, Before } = change;
  return html`<li>
    <time datetime=${Time} title=${new Date(Time).toLocaleString()}>${time(Time)}</time>
    <div>
      <span>${words(change)}${Before && change.Action !== "removed" && html`<span class="soft"> (was ${Before})</span>`}</span>
      ${Output && html`<pre class="output">${Output}</pre>`}
    </div>
  </li>`;
}

/** @param {Change} change */
function words({ Kind, Action, Node, Service, ServiceID, CheckID, Name, Address, Key }) {
  const node = Node && html`<a href=${link`nodes/${Node}`}>${Node}</a>`;
  const service = Service && html`<a href=${link`services/${Service}`}>${Service}</a>`;
  switch (Kind) {
    case "check": {
      const where = service ? html`${service} (${ServiceID}) on ${node}` : node;
      if (Action === "removed") return html`<${StatusBadge} status="none">Removed<//> check ${Name || CheckID} of ${where}`;
      return html`<${StatusBadge} status=${Action} /> ${where}: ${Name || CheckID}`;
    }
    case "service":
      return html`<${Icon} name="services" /> Service ${service} ${Action === "added" ? "has its first instance" : "has no instances any more"}`;
    case "instance":
      return html`<${Icon} name="services" /> ${ServiceID} of ${service} ${Action} on ${node}${Address && html` <span class="mono soft">${Address}</span>`}`;
    case "node":
      return html`<${Icon} name="nodes" /> Node ${node} ${Action}${Address && html` <span class="mono soft">${Address}</span>`}`;
    case "key":
      return html`<${Icon} name="keys" /> Key <a href=${keyPage(Key ?? "")}>${Key}</a> ${Action}`;
    case "leader":
      return html`<${Icon} name="cluster" /> ${Action === "elected" ? html`${node} leads the cluster` : html`${node} no longer leads; an election follows`}`;
    default:
      return html`<${Icon} name="cluster" /> The registry was restored from a snapshot`;
  }
}

/** @typedef {{ ID: string, Name: string, Payload: string | null, NodeFilter: string, ServiceFilter: string, TagFilter: string, LTime: number }} Event */

function Fired() {
  const data = useData("/v1/event/list", [["events"]]);
  return html`<${Show} data=${data} what="the user events">
    ${(/** @type {Event[]} */ events) =>
      events.length
        ? html`<section class="card scroll">
            <table class="plain">
              <caption>${count(events.length, "event")} that this node received, the latest first</caption>
              <thead><tr><th scope="col">Name</th><th scope="col">Payload</th><th scope="col">Only for</th><th scope="col">ID</th></tr></thead>
              <tbody>
                ${[...events].reverse().map(({ ID, Name, Payload, NodeFilter, ServiceFilter, TagFilter }) => {
                  const only = [
                    NodeFilter && `nodes ${NodeFilter}`,
                    ServiceFilter && `services ${ServiceFilter}`,
                    TagFilter && `tags ${TagFilter}`,
                  ].filter(Boolean);
                  return html`<tr key=${ID}>
                    <th scope="row">${Name}</th><td class="mono text">${text(Payload) ?? `${bytes(Payload).length} bytes`}</td><td>${only.join(", ") || "All nodes"}</td><td class="mono">${ID}</td>
                  </tr>`;
                })}
              </tbody>
            </table>
          </section>`
        : html`<${IfReadable} what="events" needs=${["event"]}><${Empty} icon="events" title="This node has received no user events">
            <p>An event reaches all nodes within a second. Programs wait for it with a watch.</p>
            <${Code} label="Run a command at each event" text="callboard watch -type event -name deploy ./deploy.sh" />
          <//><//>`}
  <//>`;
}

const FIELDS = { name: "Name", payload: "Payload", node: "Only nodes", service: "Only nodes with the service", tag: "Only with the tag" };

function Fire() {
  const run = (/** @type {import("../lib/change.js").Step} */ { write, draft: { name, node, service, tag, payload } }) => {
    if (!name) throw new Error("The event needs a name.");
    return write(url`/v1/event/fire/${name}?node=${node}&service=${service}&tag=${tag}`, payload);
  };
  const fields = () => ({ name: "", payload: "", node: "", service: "", tag: "" });
  const hint = (/** @type {string} */ field) => (field === "name" ? "deploy" : field === "payload" ? "" : "All, or a regular expression");
  return html`<${Action} name="event-fire" label="Fire an event" title="Fire an event" confirm="Fire" fields=${fields} run=${run} done="The event was fired">
    ${(
      /** @type {import("../lib/change.js").Change} */ change,
    ) => html`<p>It reaches every node that fits, and starts what waits there for its name. It cannot be called back.</p>
      ${Object.entries(FIELDS).map(([field, label]) => html`<${Input} key=${field} change=${change} field=${field} label=${label} placeholder=${hint(field)} />`)}`}
  <//>`;
}
