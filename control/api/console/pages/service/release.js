// @ts-check
// The release of a service: its steps, the figures of both versions, its decisions, and the ways to end it.

import { url, write } from "../../lib/api.js";
import { time } from "../../lib/format.js";
import { usePolled } from "../../lib/poll.js";
import { html } from "../../lib/ui.js";
import { Action } from "../../parts/action.js";
import { StatusBadge } from "../../parts/status.js";
import { latency } from "../../parts/traffic.js";

/** @typedef {{ Release: number, Label: string, State: string, Percent: number, Reason: string, Time: string | null }} Decision */
/** @typedef {{ Instances: number, Usable: number, Calls: number, Failed: number, LatencyMs: number | null }} Figures */
/**
 * @typedef {{
 *   Service: string, Plan: { Version: string, Tag: string, Filter: string, Steps: number[] }, Current: Decision, Earlier: Decision[],
 *   InRules: boolean, Waiting: string | null, Old: Figures, New: Figures, Notes: string[]
 * }} Report
 */

/** The states in which no other release can start. */
export const OPEN = ["running", "paused", "held", "stopped"];

const ACTIONS = [
  { label: "Pause", from: ["running"], effect: "The share stays as it is. A worse version is still aborted." },
  { label: "Resume", from: ["paused", "held"], effect: "The steps continue." },
  { label: "Promote", from: OPEN, effect: "The new version gets all calls now, without further comparison." },
  { label: "Abort", from: [...OPEN, "promoted"], effect: "The new version gets no calls until the next release." },
  {
    label: "Clear",
    from: ["prepared", "aborted", "stopped"],
    effect: "The release is removed from the rules, so every version gets calls.",
  },
];

/** @param {string | null} name @returns {{ release?: Report, error: Error | null }} */
export function useRelease(name) {
  const { value, error } = usePolled(name && url`/v1/release/${name}`);
  return { release: value?.[0], error };
}

/** @param {Decision} decision */
export const stateOf = ({ State, Percent }) => (Percent % 100 ? `${State} at ${Percent} %` : State);

/** @param {{ release: Report }} props */
export function Release({ release: { Service, Plan, Current, Earlier, Waiting, Old, New, Notes } }) {
  const { State, Label, Percent, Reason } = Current;
  const status = ["held", "stopped"].includes(State) ? "critical" : ["aborted", "paused"].includes(State) ? "warning" : "passing";
  const path = url`/v1/release/${Service}`;
  const run = (/** @type {string} */ label) =>
    label === "Clear" ? write(path, undefined, "DELETE") : write(`${path}?${label.toLowerCase()}`);
  const decisions = [...Earlier.filter((one) => one.Release === Current.Release), Current];
  return html`<section class="card release" aria-label="Release">
    <div class="card-head">
      <${StatusBadge} status=${status}>The release of ${Label} is ${stateOf(Current)}<//>
      <div class="actions">
        ${ACTIONS.filter(({ from }) => from.includes(State)).map(
          ({ label, effect }) =>
            html`<${Action} key=${label} label=${label} kind="small" title="${label} the release of ${Label}" run=${() => run(label)}><p>${effect}</p><//>`,
        )}
      </div>
    </div>
    <p class="reason">${Waiting ? `Waiting for ${Waiting}` : Reason}.</p>
    ${
      ["running", "paused", "held"].includes(State) &&
      html`<ol class="release-steps" aria-label="Steps">
        ${[...new Set([...Plan.Steps, 100])].map((step) => html`<li class=${step <= Percent ? "reached" : ""}>${step} %</li>`)}
      </ol>
      <${Version} name="New" figures=${New} /><${Version} name="Old" figures=${Old} />`
    }
    <details>
      <summary>Decisions, and what it cannot see</summary>
      ${decisions.map((one) => html`<p><span class="soft">${one.Time && time(one.Time)}</span> <strong>${stateOf(one)}</strong>: ${one.Reason}</p>`)}
      ${Notes.map((note) => html`<p class="soft">${note}</p>`)}
    </details>
  </section>`;
}

/** @param {{ name: string, figures: Figures }} props */
function Version({ name, figures: { Instances, Usable, Calls, Failed, LatencyMs } }) {
  const timed = LatencyMs === null ? "" : `, ${latency(LatencyMs)}`;
  return html`<p><strong>${name}:</strong> ${Usable} of ${Instances} usable; ${Failed} of ${Calls} calls failed in this step${timed}</p>`;
}
