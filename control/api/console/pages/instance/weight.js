// @ts-check
// Sets the weight of an instance, and lets that of its registration count again.

import { url } from "../../lib/api.js";
import { useData } from "../../lib/live.js";
import { html } from "../../lib/ui.js";
import { Action, Input } from "../../parts/action.js";
import { decisionPath, subjectAt } from "./decisions.js";

/** @typedef {import("../../lib/change.js").Change} Change */
/** @typedef {import("../../lib/change.js").Step} Step */
/** @typedef {{ Node: string, ServiceID: string, Weight: number | null }} Decision */

/** @param {{ entry: import("../service/service.js").Entry }} props */
export function Weight({ entry: { Node, Service } }) {
  /** @type {Decision[]} */
  const decisions = useData("/v1/decisions?stale", [["service", Service.Service]]).value ?? [];
  const isSet = decisions.some(
    (row) => row.Node.toLowerCase() === Node.Node.toLowerCase() && row.ServiceID === Service.ID && row.Weight !== null,
  );
  const place = { node: Node.Node, id: Service.ID };
  const fields = (/** @type {any} */ { instance }) => ({ weight: String(instance.Weights.Passing) });
  const set = (/** @type {Step} */ { write, state, draft }) =>
    write(decisionPath("weight", place, state) + url`&passing=${Number(draft.weight)}`);
  const reset = (/** @type {Step} */ { write, state }) => write(decisionPath("weight", place, state), undefined, "DELETE");
  return html`<${Action} name="weight-set" label="Weight" confirm="Set the weight" title="Weight of ${Service.ID}" ...${subjectAt(place)} fields=${fields} run=${set} done=${(/** @type {Change} */ { draft }) => `The weight is ${draft.weight}.`}>
      ${(
        /** @type {Change} */ change,
      ) => html`<p>An instance with weight 2 gets twice the calls of one with weight 1. This one has ${change.state.instance.Weights.Passing}. The weight stays until you reset it, also if the instance restarts.</p>
        <${Input} change=${change} field="weight" label="Weight" type="number" min="1" max="65535" required />`}
    <//>
    ${
      isSet &&
      html`<${Action} name="weight-reset" label="Reset weight" title="Reset the weight of ${Service.ID}?" ...${subjectAt(place)} run=${reset} done="${Service.ID} has its registered weight again.">
      ${(/** @type {Change} */ { state }) => html`<p>An operator has set the weight ${state.instance.Weights.Passing}. The weight of the registration counts again.</p>`}
    <//>`
    }`;
}
