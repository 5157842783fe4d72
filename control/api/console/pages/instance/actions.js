// @ts-check
// What an operator can do with an instance. Each dialog says what happens, which depends on who keeps the instance registered.

import { html } from "../../lib/ui.js";
import { Action } from "../../parts/action.js";
import { Code } from "../../parts/page.js";
import { isHold, isMaintenance } from "../../parts/status.js";
import { deregister, subjectAt } from "./decisions.js";
import { Drain } from "./drain.js";
import { EndMaintenance, StartMaintenance } from "./maintenance.js";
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
  const place = { node: entry.Node.Node, id: entry.Service.ID };
  const remove = (/** @type {import("../../lib/change.js").Step} */ { write, state }) => deregister(write, place, state);
  return html`
    ${
      inMaintenance
        ? html`<${EndMaintenance} place=${place}>
          <p>Callers and DNS use the instance again if its other checks pass.</p>
          ${keeper.kind === "agent" && html`<p>Maintenance that <code>callboard maint</code> started on ${place.node} comes back, and ends only there:</p><${Code} text=${`callboard maint -disable -service=${quote(place.id)}`} />`}
        <//>`
        : html`<${StartMaintenance} place=${place} disabled=${ofNode}>
          <p>Callers and DNS stop using the instance. It stays registered, and its checks go on. It stays out of use until you end the maintenance, also if it restarts.</p>
        <//>`
    }
    <${Weight} entry=${entry} />
    <${Drain} entry=${entry} keeper=${keeper} />
    <${Action} name="instance-deregister" label="Deregister" title="Deregister ${place.id}?" danger ...${subjectAt(place)} run=${remove} done="${place.id} is deregistered.">
      <p>The instance and its checks leave the catalog at once. Calls in flight go on; to let callers leave first, drain it.</p>
      <${AfterRemoval} entry=${entry} keeper=${keeper} />
    <//>`;
}
