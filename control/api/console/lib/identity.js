// @ts-check
// Who the token of this tab is, and what it may do.

import { get, send, token } from "./api.js";
import { isTransient, self } from "./live.js";
import { signal, useEffect, useState } from "./ui.js";

/** What the table of rights shows: the resource of a rule, and its name for readers. */
export const RESOURCES = {
  service: "Services",
  node: "Nodes",
  key: "Keys",
  session: "Sessions",
  event: "Events",
  query: "Prepared queries",
  intention: "Intentions",
  agent: "Agents",
  operator: "Cluster",
  acl: "Access control",
};

/**
 * @typedef {object} Identity
 * @property {"token" | "anonymous" | "unknown" | "unchecked"} kind `unchecked`: the server could not tell
 * @property {string} name
 * @property {string} text
 * @property {Record<string, { read: boolean, write: boolean }>} rights for all names of a resource
 */

/** @returns {Promise<Identity>} */
export async function whoAmI() {
  /** @type {Identity} */
  const me = { kind: "token", name: "", text: "", rights: {} };
  try {
    const own = await get("/v1/acl/token/self");
    me.name = own.Description || own.AccessorID;
    const links = [...(own.Policies ?? []), ...(own.Roles ?? [])].map(({ Name }) => Name);
    me.text = links.length ? links.join(", ") : "no policies";
    if (own.AccessorID === "00000000-0000-0000-0000-000000000002") me.kind = "anonymous";
  } catch (error) {
    if (isTransient(error)) throw error;
    if (token.peek()) return { ...me, kind: "unknown", text: /** @type {Error} */ (error).message };
    Object.assign(me, { kind: "anonymous", text: "anonymous" });
  }
  const asked = Object.keys(RESOURCES).flatMap((Resource) => ["read", "write"].map((Access) => ({ Resource, Access, Segment: "" })));
  const answers = await (await send("POST", "/v1/internal/acl/authorize", { body: asked })).json();
  for (const { Resource, Access, Allow } of answers) {
    me.rights[Resource] = { .../** @type {any} */ (me.rights[Resource]), [Access]: Allow };
  }
  return me;
}

/** `null` while it is read. */
export const identity = signal(/** @type {Identity | null} */ (null));

/** Why the dialog of the token is open. For a sign-in it closes when a token is accepted. */
export const tokenDialog = signal(/** @type {"rights" | "sign-in" | null} */ (null));

/** Whether lists of these resources are complete for the token; `undefined` while that is unknown. @param {string[]} resources */
export function mayReadAll(resources) {
  if (self.value.acl === false) return true;
  const rights = identity.value?.rights;
  return rights && resources.every((resource) => rights[resource]?.read);
}

/** Whether to offer the changes of one name. @param {string} Resource @param {string} Segment */
export function useMayWrite(Resource, Segment) {
  const [isAllowed, setAllowed] = useState(false);
  const { acl } = self.value;
  useEffect(() => {
    if (acl === false) return;
    let isCurrent = true;
    send("POST", "/v1/internal/acl/authorize", { body: [{ Resource, Segment, Access: "write" }] })
      .then(async (response) => (await response.json())[0].Allow)
      // If the server cannot tell now, the change itself will.
      .catch(isTransient)
      .then((allow) => isCurrent && setAllowed(allow));
    return () => void (isCurrent = false);
  }, [Resource, Segment, acl, token.value]);
  return acl === false || isAllowed;
}
