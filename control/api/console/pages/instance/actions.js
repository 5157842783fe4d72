// @ts-check
// What an operator can do with an instance. Each dialog says what happens, which depends on who keeps the instance registered.

import { html, useState } from "../../lib/ui.js";
import { Action } from "../../parts/action.js";
import { Code } from "../../parts/page.js";
import { isHold, isMaintenance } from "../../parts/status.js";
import { endMaintenance, startMaintenance } from "./decisions.js";
import { deregister } from "./deregister.js";
import { Drain } from "./drain.js";
import { Weight } from "./weight.js";

/** @typedef {import("../service/service.js").Entry} Entry */
/** @typedef {import("./keeper.js").Keeper} Keeper */
/** @typedef {{ entry: Entry, keeper: Keeper }} Props */

/** What happens after an instance is removed. @param {Props} props */
function AfterRemoval({ entry, keeper }) {
  const { Node, Service } = entry;
  if (keeper.kind === "application")
    return html`<p>The application registers itself again as long as it runs. Stop it to remove the instance for good.</p>`;
  if (keeper.kind === "agent") {
    return html`<p>The agent on ${Node.Node} keeps the instance, and adds it again within some minutes. To remove it for good, run there:</p>
      <${Code} text=${`callboard services deregister -id=${quote(Service.ID)}`} />`;
  }
  return html`<p>It stays away until a client registers it again.</p>`;
}

/** Quotes a word for a shell. @param {string} text */
const quote = (text) => (/^[\w.:@/-]+$/.test(text) ? text : `'${text.replaceAll("'", `'\\''`)}'`);

/** @param {Props} props */
export function Actions({ entry, keeper }) {
  // Only its release ends a hold.
  const checks = entry.Checks.filter((check) => !isHold(check));
  const inMaintenance = checks.some(({ CheckID }) => CheckID.startsWith("_service_maintenance:"));
  const ofNode = !inMaintenance && checks.some(isMaintenance);
  return html`
    ${
      inMaintenance
        ? html`<${Action} label="End maintenance" title="End maintenance of ${entry.Service.ID}?" run=${() => endMaintenance(entry.Node.Node, entry.Service.ID)} done="Maintenance has ended.">
          <p>Callers and DNS use the instance again if its other checks pass.</p>
          ${keeper.kind === "agent" && html`<p>Maintenance that <code>callboard maint</code> started on ${entry.Node.Node} comes back, and ends only there:</p><${Code} text=${`callboard maint -disable -service=${quote(entry.Service.ID)}`} />`}
        <//>`
        : html`<${Maintenance} entry=${entry} ofNode=${ofNode} />`
    }
    <${Weight} entry=${entry} />
    <${Drain} entry=${entry} keeper=${keeper} />
    <${Action} label="Deregister" confirm="Deregister" title="Deregister ${entry.Service.ID}?" danger run=${() => deregister(entry)} done="${entry.Service.ID} is deregistered.">
      <p>The instance and its checks leave the catalog at once. Calls in flight go on; to let callers leave first, drain it.</p>
      <${AfterRemoval} entry=${entry} keeper=${keeper} />
    <//>`;
}

/** @param {{ entry: Entry, ofNode: boolean }} props */
function Maintenance({ entry, ofNode }) {
  const [reason, setReason] = useState("");
  return html`<${Action}
    label="Maintenance"
    confirm="Start maintenance"
    title="Take ${entry.Service.ID} out of use?"
    run=${() => startMaintenance(entry.Node.Node, entry.Service.ID, reason)}
    done="${entry.Service.ID} is in maintenance."
    disabled=${ofNode}
    why="The whole node is in maintenance"
  >
    <p>Callers and DNS stop using the instance. It stays registered, and its checks go on. It stays out of use until you end the maintenance, also if it restarts.</p>
    <label class="field">
      <span>Reason</span>
      <input value=${reason} autofocus onInput=${(/** @type {{ currentTarget: HTMLInputElement }} */ event) => setReason(event.currentTarget.value)} />
      <small>Shown to everyone who looks at the instance.</small>
    </label>
  <//>`;
}
