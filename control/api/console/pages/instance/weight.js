// @ts-check
// Sets the weight of an instance, and lets that of its registration count again.

import { url, write } from "../../lib/api.js";
import { useData } from "../../lib/live.js";
import { html, useState } from "../../lib/ui.js";
import { Action } from "../../parts/action.js";

/** @typedef {{ Node: string, ServiceID: string, Weight: number | null }} Decision */

/** @param {{ entry: import("../service/service.js").Entry }} props */
export function Weight({ entry: { Node, Service } }) {
  const [weight, setWeight] = useState(Service.Weights.Passing);
  /** @type {Decision[]} */
  const decisions = useData("/v1/decisions?stale", [["service", Service.Service]]).value ?? [];
  const isSet = decisions.some(
    (row) => row.Node.toLowerCase() === Node.Node.toLowerCase() && row.ServiceID === Service.ID && row.Weight !== null,
  );
  const path = url`/v1/decisions/weight/${Node.Node}?instance=${Service.ID}`;
  return html`<${Action} label="Weight" reset=${() => setWeight(Service.Weights.Passing)} confirm="Set the weight" title="Weight of ${Service.ID}" run=${() => write(path + url`&passing=${weight}`)} done="The weight is ${weight}.">
      <p>An instance with weight 2 gets twice the calls of one with weight 1. The weight stays until you reset it, also if the instance restarts.</p>
      <label class="field">
        <span>Weight</span>
        <input type="number" min="1" max="65535" required value=${weight} autofocus onInput=${(/** @type {{ currentTarget: HTMLInputElement }} */ event) => setWeight(event.currentTarget.valueAsNumber)} />
      </label>
    <//>
    ${
      isSet &&
      html`<${Action} label="Reset weight" title="Reset the weight of ${Service.ID}?" run=${() => write(path, undefined, "DELETE")} done="${Service.ID} has its registered weight again.">
      <p>An operator has set the weight ${Service.Weights.Passing}. The weight of the registration counts again.</p>
    <//>`
    }`;
}
