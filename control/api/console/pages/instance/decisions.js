// @ts-check
// Maintenance as an operator's decision, which outlasts the registrations of an instance or a node.

import { remote, url, write } from "../../lib/api.js";
import { isMaintenance } from "../../parts/status.js";

/** The reason of the maintenance that a drain starts; the command line writes the same text. */
export const DRAINED = "drained";

/** @param {import("../../parts/status.js").Check[]} checks */
export const isDrained = (checks) => checks.some((check) => isMaintenance(check) && check.Notes === DRAINED);

/**
 * @param {string} node
 * @param {string} id of the instance; empty for the node itself
 * @param {string} reason
 */
export async function startMaintenance(node, id, reason) {
  await write(url`/v1/decisions/maintenance/${node}?reason=${reason}` + (id && url`&instance=${id}`));
}

/** Consul's route ends a decision too, and also a maintenance that was started with it. @param {string} node @param {string} id */
export async function endMaintenance(node, id) {
  // That route does not reach another datacenter.
  if (remote.peek() && (await write(url`/v1/decisions/maintenance/${node}` + (id && url`?instance=${id}`), undefined, "DELETE"))) return;
  await write(`${consulRoute(node, id)}&enable=false`);
}

/** @param {string} node @param {string} id */
const consulRoute = (node, id) => (id ? url`/v1/agent/service/maintenance/${id}?node=${node}` : url`/v1/agent/maintenance?node=${node}`);
