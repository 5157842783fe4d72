// @ts-check
// Removes an instance from the registry.

import { remote, url, write } from "../../lib/api.js";

/** @typedef {import("../service/service.js").Entry} Entry */

/** @param {Entry} entry */
export function deregister({ Node, Service }) {
  if (remote.peek()) return write("/v1/catalog/deregister", { Node: Node.Node, ServiceID: Service.ID });
  return write(url`/v1/agent/service/deregister/${Service.ID}?node=${Node.Node}`);
}
