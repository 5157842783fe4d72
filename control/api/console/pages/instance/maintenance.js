// @ts-check
// The dialogs that start and end the maintenance of an instance or a node.

import { html } from "../../lib/ui.js";
import { Action, Input } from "../../parts/action.js";
import { endMaintenance, startMaintenance, subjectAt } from "./decisions.js";

/** @typedef {import("../../lib/change.js").Change} Change */
/** @typedef {import("../../lib/change.js").Step} Step */
/** @typedef {{ place: import("./decisions.js").Place, children: any }} Props the children say what happens */

/** @param {Props & { disabled?: boolean }} props */
export function StartMaintenance({ place, disabled, children }) {
  const name = place.id || place.node;
  return html`<${Action}
    name="maintenance-start"
    label="Maintenance"
    confirm="Start maintenance"
    title="Take ${name} out of use?"
    ...${subjectAt(place)}
    fields=${(/** @type {any} */ { reason }) => ({ reason: reason ?? "" })}
    run=${(/** @type {Step} */ { write, state, draft }) => startMaintenance(write, place, state, draft.reason)}
    done="${name} is in maintenance."
    disabled=${disabled}
    why="The whole node is in maintenance"
  >
    ${(/** @type {Change} */ change) => html`${children}
      ${change.state.reason !== null && html`<p class="problem">It is in maintenance already. This replaces the reason: ${change.state.reason}</p>`}
      <${Input} change=${change} field="reason" label="Reason">Shown to everyone who looks at it.<//>`}
  <//>`;
}

/** @param {Props} props */
export function EndMaintenance({ place, children }) {
  const run = (/** @type {Step} */ { write, state }) => endMaintenance(write, place, state);
  return html`<${Action} name="maintenance-end" label="End maintenance" title="End maintenance of ${place.id || place.node}?" ...${subjectAt(place)} run=${run} done="Maintenance has ended.">
    ${(/** @type {Change} */ { state: { reason } }) => html`<p>${reason === null ? "It is not in maintenance." : `Its reason: ${reason}`}</p>${children}`}
  <//>`;
}
