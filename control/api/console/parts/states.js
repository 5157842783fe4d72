// @ts-check
// The states of services, edges and instances. The server decides them, as it does for `callboard status`.

import { useData } from "../lib/live.js";
import { html, useMemo } from "../lib/ui.js";
import { Icon } from "./icon.js";
import { StatusBadge } from "./status.js";

/** @typedef {{ State: string, Status: import("./status.js").Status }} State */

/** The word of each state, the most urgent first. @type {Record<string, string>} */
const WORDS = {
  down: "Down",
  failed: "Critical",
  failing: "Failing",
  ejected: "Ejected",
  degraded: "Degraded",
  warning: "Warning",
  maintenance: "Maintenance",
  held_back: "Held back",
  draining: "Draining",
  starting: "Starting",
  not_ready: "Not ready",
  passing: "Passing",
  unknown: "Unknown",
};

/** @type {State} */
const PASSING = { State: "passing", Status: "passing" };
/** @type {State} */
const UNKNOWN = { State: "unknown", Status: "none" };

/** The lower, the more urgent. @param {State} state */
export const urgency = ({ State }) => Object.keys(WORDS).indexOf(State);

/** The words by which a filter finds a state. @param {State} state */
export const wordsOf = ({ State, Status }) => [WORDS[State], Status];

export function useStates() {
  // Checks change with a hint, and calls without.
  const data = useData("/v1/status/services", [["service"], ["node"]], 2000);
  return useMemo(() => {
    const { Unhealthy = [], UnhealthyInstances = [] } = data.value ?? {};
    const services = new Map(Unhealthy.map((/** @type {any} */ row) => [row.Name.toLowerCase(), row]));
    const instances = new Map(UnhealthyInstances.map((/** @type {any} */ row) => [`${row.Node} ${row.ID}`, row]));
    const otherwise = data.value ? PASSING : UNKNOWN;
    return {
      data,
      /** @type {(name: string) => State} */
      service: (name) => services.get(name.toLowerCase()) ?? otherwise,
      /** @type {(node: string, id: string) => State} */
      instance: (node, id) => instances.get(`${node} ${id}`) ?? otherwise,
    };
  }, [data]);
}

/** @typedef {ReturnType<typeof useStates>} States */

/** @param {{ of: State, children?: any }} props the children replace the word */
export function StateBadge({ of, children }) {
  return html`<${StatusBadge} status=${of.Status}>${children || WORDS[of.State]}<//>`;
}

/** Counts states by their status. @param {State[]} states */
export function countsOf(states) {
  /** @type {Partial<Record<import("./status.js").Status, number>>} */
  const counts = {};
  for (const { Status } of states) if (Status !== "none") counts[Status] = (counts[Status] ?? 0) + 1;
  return counts;
}

/** Says why states are missing or old. @param {{ states: States }} props */
export function Unjudged({ states: { data } }) {
  return data.error && html`<p class="note"><${Icon} name="warning" /> The states cannot be read: ${data.error.message}</p>`;
}
