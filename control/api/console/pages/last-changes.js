// @ts-check
// The last changes of the cluster, for the overview.

import { time } from "../lib/format.js";
import { useData } from "../lib/live.js";
import { link } from "../lib/router.js";
import { story } from "../lib/story.js";
import { html } from "../lib/ui.js";
import { Icon } from "../parts/icon.js";
import { isHold, isMaintenance, StatusBadge } from "../parts/status.js";

const LINES_MAX = 15;

/** The status and the words of each turn of an instance. */
const TURNS = {
  starting: ["none", "Starting"],
  started: ["passing", "Started"],
  stopping: ["none", "Stopping"],
  stopped: ["none", "Stopped"],
  deregistered: ["none", "Deregistered"],
  failed: ["critical", "Failed"],
  gone: ["critical", "Failed and removed"],
  warning: ["warning", "Warning"],
  healthy: ["passing", "Healthy"],
};

export function LastChanges() {
  // A line is made of several rows.
  const data = useData("/v1/changes?limit=150", [["changes"]]);
  if (data.error) return null;
  const lines = story(data.value ?? [], ({ CheckID = "" }) => isMaintenance({ CheckID })).slice(0, LINES_MAX);
  return html`<section class="card">
    <h2>Last changes</h2>
    ${
      lines.length
        ? html`<ul class="changes">${lines.map((line) => html`<li key=${line.ID}><time class="soft" datetime=${line.Time}>${time(line.Time)}</time><${Line} line=${line} /></li>`)}</ul>`
        : html`<p class="soft">None since this server started.</p>`
    }
  </section>`;
}

/** @param {{ line: import("../lib/story.js").Line }} props */
function Line({ line: { turn, Kind, Action, Node, Service, ServiceID, Name, Output, CheckID = "" } }) {
  const instance =
    Service && ServiceID && Node ? html`<a href=${link`services/${Service}/instances/${Node}/${ServiceID}`}>${ServiceID}</a>` : null;
  const node = Node ? html`<a href=${link`nodes/${Node}`}>${Node}</a>` : "a node";
  if (turn) {
    const [status, words] = TURNS[turn];
    const reason = ["failed", "warning"].includes(turn) && (Output?.trim().split("\n")[0].slice(0, 80) || Name);
    return html`<span><${StatusBadge} status=${status}>${words}<//> ${instance} on ${node}${reason && html`<span class="soft">: ${reason}</span>`}</span>`;
  }
  if (isHold({ CheckID }))
    return html`<span><${Icon} name="services" /> ${instance} ${Action === "removed" ? "is no longer" : "is"} held back by a release</span>`;
  if (Kind === "check" && isMaintenance({ CheckID })) {
    return html`<span><${StatusBadge} status="maintenance">Maintenance<//> of ${instance ?? node} ${Action === "removed" ? "ended" : "started"}</span>`;
  }
  if (Kind === "check") return html`<span><${StatusBadge} status=${Action} /> ${Name} of ${node}</span>`;
  if (Kind === "instance") return html`<span><${Icon} name="services" /> ${instance} ${Action}</span>`;
  if (Kind === "node") return html`<span><${Icon} name="nodes" /> ${node} ${Action}</span>`;
  return html`<span><${Icon} name="events" /> ${Kind} ${Action}${Node && html` ${node}`}</span>`;
}
