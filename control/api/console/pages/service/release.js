// @ts-check
// The release of a service: its steps, the figures of both versions, its decisions, and the ways to end it.

import { get, url } from "../../lib/api.js";
import { duration, time } from "../../lib/format.js";
import { usePolled } from "../../lib/poll.js";
import { html } from "../../lib/ui.js";
import { Action } from "../../parts/action.js";
import { StatusBadge } from "../../parts/status.js";
import { Errors, latency } from "../../parts/traffic.js";

/** @typedef {{ Release: number, Label: string, State: string, Percent: number, Reason: string, Time: string | null }} Decision */
/** @typedef {{ Instances: number, Usable: number, Calls: number, Failed: number, LatencyMs: number | null, Crashes?: number }} Figures */
/** @typedef {{ ElapsedSeconds: number, EstimateSeconds: number | null, DeadlineSeconds: number }} Clock */
/**
 * @typedef {{
 *   Service: string, Plan: { Version: string, Tag: string, Filter: string, Steps: number[] }, Current: Decision, Earlier: Decision[],
 *   InRules: boolean, Waiting: string | null, Clock?: Clock | null, Old: Figures, New: Figures, Notes: string[]
 * }} Report
 */

/** The states in which no other release can start. */
export const OPEN = ["running", "paused", "held"];

const ACTIONS = [
  { label: "Pause", from: ["running"], effect: "The share stays as it is. A worse version is still aborted." },
  { label: "Resume", from: ["paused", "held"], effect: "The steps continue." },
  { label: "Promote", from: OPEN, effect: "The new version gets all calls now, without further comparison." },
  { label: "Abort", from: [...OPEN, "promoted"], effect: "The new version gets no calls until the next release." },
  {
    label: "Clear",
    from: ["prepared", "aborted"],
    effect: "The release ends its effect, so every version gets calls.",
  },
];

/** @param {string | null} name @returns {{ release?: Report, error: Error | null }} */
export function useRelease(name) {
  const { value, error } = usePolled(name && url`/v1/release/${name}`);
  return { release: value?.[0], error };
}

/** @param {Decision} decision */
export const stateOf = ({ State, Percent }) =>
  State === "running" || (Percent && State !== "promoted") ? `${State} at ${Percent} %` : State;

/** @param {Decision} decision */
export function toneOf({ State, Percent }) {
  if (State === "held") return "critical";

  // A release leaves 0 % as soon as it can, so one that is seen there lacks something, such as a usable instance.
  const isStalled = State === "running" && Percent === 0;
  return isStalled || ["aborted", "paused"].includes(State) ? "warning" : "passing";
}

/** @param {{ release: Report }} props */
export function Release({ release: { Service, Plan, Current, Earlier, Waiting, Clock, Old, New, Notes } }) {
  const { State, Label, Percent, Reason } = Current;
  const decisions = [...Earlier.filter((one) => one.Release === Current.Release), Current];
  return html`<section class="card release" aria-label="Release">
    <div class="card-head">
      <${StatusBadge} status=${toneOf(Current)}>The release of ${Label} is ${stateOf(Current)}<//>
      <div class="actions">
        ${ACTIONS.filter(({ from }) => from.includes(State)).map((action) => html`<${Steer} key=${action.label} service=${Service} of=${Label} ...${action} />`)}
      </div>
    </div>
    <p class="reason">${Waiting ? `Waiting for ${Waiting}` : Reason}.</p>
    ${
      OPEN.includes(State) &&
      html`<ol class="release-steps" aria-label="Steps">
        ${[...new Set([...Plan.Steps, 100])].map((step) => html`<li class=${step <= Percent ? "reached" : ""}>${step} %</li>`)}
      </ol>`
    }
    ${Clock && html`<p class="soft">${times(Clock)}</p>`}
    <${Comparison} versions=${Percent === 100 ? { New, "Old, in the step before": Old } : { New, Old }} />
    <details>
      <summary>Decisions, and what it cannot see</summary>
      ${decisions.map((one) => html`<p><span class="soft">${one.Time && time(one.Time)}</span> <strong>${stateOf(one)}</strong>: ${one.Reason}</p>`)}
      ${Notes.map((note) => html`<p class="soft">${note}</p>`)}
    </details>
  </section>`;
}

/** The last release of a service as the subject of a dialog. A step of a running release is no conflict. @param {string} service */
export const lastRelease = (service) => ({
  look: async () => (await get(url`/v1/release/${service}`))[0] ?? null,
  about: (/** @type {Report | null} */ last) => last && { Release: last.Current.Release, State: last.Current.State, Plan: last.Plan },
});

/** The condition that the last release is still this one, in this state. @param {Report | null} last */
export const conditionOn = (last) => (last ? url`id=${last.Current.Release}&state=${last.Current.State}` : "state=none");

/** @param {{ service: string, of: string, label: string, effect: string }} props */
function Steer({ service, of, label, effect }) {
  const run = (/** @type {import("../../lib/change.js").Step} */ { write, state }) => {
    const path = url`/v1/release/${service}?` + conditionOn(state);
    return label === "Clear" ? write(path, undefined, "DELETE") : write(`${path}&${label.toLowerCase()}`);
  };
  return html`<${Action} name="release-steer" label=${label} kind="small" title="${label} the release of ${of}" ...${lastRelease(service)} run=${run}>
    ${(/** @type {{ state: Report | null }} */ { state }) => html`${state && html`<p>The release of ${state.Current.Label} is ${stateOf(state.Current)}: ${state.Current.Reason}.</p>`}<p>${effect}</p>`}
  <//>`;
}

/** @param {Clock} clock */
function times({ ElapsedSeconds, EstimateSeconds, DeadlineSeconds }) {
  const estimate = EstimateSeconds ? `about ${duration(EstimateSeconds * 1000)} left, ` : "";
  return `Running for ${duration(ElapsedSeconds * 1000)}; ${estimate}deadline in ${duration(DeadlineSeconds * 1000)}.`;
}

/** @type {Record<string, (figures: Figures) => unknown>} */
const MEASURES = {
  "Usable instances": ({ Usable, Instances }) => `${Usable} of ${Instances}`,
  Crashes: ({ Crashes }) => Crashes ?? 0,
  Calls: ({ Calls }) => Calls.toLocaleString("en"),
  Failed: ({ Calls, Failed }) => (Failed ? html`${Failed.toLocaleString("en")} (<${Errors} share=${Failed / Calls} />)` : 0),
  "Typical latency": ({ LatencyMs }) => latency(LatencyMs),
};

/** @param {{ versions: Record<string, Figures> }} props */
function Comparison({ versions }) {
  return html`<table class="plain comparison" aria-label="Old and new version">
    <thead>
      <tr><th scope="col">Last step</th>${Object.keys(versions).map((name) => html`<th scope="col">${name}</th>`)}</tr>
    </thead>
    <tbody>
      ${Object.entries(MEASURES).map(
        ([name, show]) =>
          html`<tr><th scope="row">${name}</th>${Object.values(versions).map((figures) => html`<td>${show(figures)}</td>`)}</tr>`,
      )}
    </tbody>
  </table>`;
}
