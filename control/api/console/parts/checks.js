// @ts-check
// A list of checks with their last output.

import { html } from "../lib/ui.js";
import { isHold, isMaintenance, rank, StatusBadge } from "./status.js";

/** @typedef {import("./status.js").Check} Check */

/**
 * Checks that do not pass come first and show their whole output; one that passes takes a line.
 * @param {{ checks: Check[], instance?: (check: Check) => any, history?: (check: Check) => any }} props `instance` says where a check
 * belongs, `history` shows its past
 */
export function Checks({ checks, instance, history }) {
  const sorted = [...checks].sort((a, b) => rank(b.Status) - rank(a.Status) || a.Name.localeCompare(b.Name));
  return html`<ul class="checks">
    ${sorted.map((check) => {
      const { Node, CheckID, Name, Status, Notes, Type, Interval } = check;
      const output = check.Output.trim();
      const quiet = Status === "passing";
      const kind = [Type && Type !== "maintenance" ? Type : "", Interval ? `every ${Interval}` : ""].filter(Boolean).join(", ");
      return html`<li key=${`${Node} ${CheckID}`} class="card ${quiet ? "quiet" : ""}">
        <div class="check-head">
          <${StatusBadge} status=${isMaintenance(check) ? "maintenance" : Status} children=${isHold(check) ? "Held back" : undefined} />
          <strong>${Name || CheckID}</strong>
          ${kind && html`<span class="soft">${kind}</span>`}
          ${quiet && output && html`<${Folded} output=${output} />`}
          ${instance && html`<span class="of">${instance(check)}</span>`}
        </div>
        ${Notes && html`<p class="soft text">${Notes}</p>`}
        ${!quiet && (output ? html`<pre class="output" tabindex="0">${output}</pre>` : !isMaintenance(check) && html`<p class="soft">No output yet</p>`)}
        ${history?.(check)}
      </li>`;
    })}
  </ul>`;
}

/** The first line of an output; a longer one opens. @param {{ output: string }} props */
function Folded({ output }) {
  const [first] = output.split("\n");
  if (first === output && output.length < 60) return html`<span class="output-line">${output}</span>`;
  return html`<details><summary>${first.slice(0, 200)}</summary><pre class="output" tabindex="0">${output}</pre></details>`;
}
