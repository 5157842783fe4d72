// @ts-check
// The last changes of a check's status.

import { url } from "../../lib/api.js";
import { time } from "../../lib/format.js";
import { useData } from "../../lib/live.js";
import { html } from "../../lib/ui.js";
import { StatusBadge } from "../../parts/status.js";

/** @typedef {{ ID: number, Time: string, Action: string, Output?: string }} Change */

/** @param {{ check: import("../../parts/status.js").Check }} props */
export function History({ check }) {
  const data = useData(url`/v1/changes?node=${check.Node}&check=${check.CheckID}`, [["changes"]]);
  /** @type {Change[]} */
  const changes = [...(data.value ?? [])].reverse();
  if (!changes.length) return null;
  if (changes.length === 1) return html`<p class="soft">Since ${time(changes[0].Time)}</p>`;
  return html`<details class="history">
    <summary>Since ${time(changes[0].Time)}; the last ${changes.length} changes</summary>
    <ul>
      ${changes.map(
        ({ ID, Time, Action, Output }) =>
          html`<li key=${ID}><time datetime=${Time}>${time(Time)}</time><${StatusBadge} status=${Action} /><span class="soft output-line" title=${Output}>${Output?.slice(0, 300)}</span></li>`,
      )}
    </ul>
  </details>`;
}
