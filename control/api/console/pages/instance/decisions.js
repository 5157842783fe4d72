// @ts-check
// Reads and writes what an operator decides about an instance or a node. Maintenance and weights outlast its registrations.

import { find, get, Refused, remote, url } from "../../lib/api.js";
import { isHold, isMaintenance } from "../../parts/status.js";

/** The reason of the maintenance that a drain starts; the command line writes the same text. */
export const DRAINED = "drained";

/** @param {import("../../parts/status.js").Check[]} checks */
export const isDrained = (checks) => checks.some((check) => isMaintenance(check) && check.Notes === DRAINED);

/** @typedef {{ node: string, id: string }} Place the id is empty for the node itself */
/** @typedef {import("../../lib/change.js").Write} Write */
/**
 * @typedef {object} State
 * @property {number} index
 * @property {boolean} filtered
 * @property {any} host the node with its instances and checks
 * @property {any} instance
 * @property {string | null} reason of the maintenance
 * @property {{ Maintenance: string | null, Weight: number | null } | undefined} decision
 */

/** An instance or a node as the subject of a dialog. @param {Place} place */
export const subjectAt = ({ node, id }) => ({
  /** @returns {Promise<State>} */
  async look() {
    const { value: host, index, filtered } = await find(url`/v1/internal/ui/node/${node}`);
    const instance = host?.Services.find((/** @type {any} */ { ID }) => ID === id);
    if (!host || (id && !instance)) throw new Refused(404, "");
    const check = host.Checks.find((/** @type {any} */ one) => one.ServiceID === id && isMaintenance(one) && !isHold(one));
    const decision = (await get("/v1/decisions")).find(
      (/** @type {any} */ one) => one.Node.toLowerCase() === node.toLowerCase() && one.ServiceID === id && one.Registered,
    );
    return { index, filtered, host, instance, reason: check?.Notes ?? null, decision };
  },
  about: (/** @type {State} */ { instance, reason, decision }) => ({
    Maintenance: reason,
    "Weight of an operator": decision?.Weight ?? undefined,
    ...instance,
  }),
});

/** The path of a decision, with its condition. @param {"maintenance" | "weight"} kind @param {Place} place @param {State} state */
export const decisionPath = (kind, { node, id }, { index }) =>
  url`/v1/decisions/${kind}/${node}?if-unchanged=${index}` + (id && url`&instance=${id}`);

/** @param {Write} write @param {Place} place @param {State} state @param {string} reason */
export const startMaintenance = (write, place, state, reason) => write(decisionPath("maintenance", place, state) + url`&reason=${reason}`);

/** Consul's route ends a decision too, and also a maintenance that was started with it. @param {Write} write @param {Place} place @param {State} state */
export function endMaintenance(write, { node, id }, state) {
  // That route does not reach another datacenter.
  if (remote.peek() && state.decision?.Maintenance) return write(decisionPath("maintenance", { node, id }, state), undefined, "DELETE");
  const path = id ? url`/v1/agent/service/maintenance/${id}` : "/v1/agent/maintenance";
  return write(path + url`?node=${node}&enable=false&if-unchanged=${state.index}`);
}

/** Removes an instance from the registry. @param {Write} write @param {Place} place @param {State} state */
export function deregister(write, { node, id }, { index }) {
  if (remote.peek()) return write(`/v1/catalog/deregister?if-unchanged=${index}`, { Node: node, ServiceID: id });
  return write(url`/v1/agent/service/deregister/${id}?node=${node}&if-unchanged=${index}`);
}
