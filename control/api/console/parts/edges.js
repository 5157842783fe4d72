// @ts-check
// The edges: sidecars that accept requests from outside. They do not register, so only the traffic report has them.

/** @typedef {import("./traffic.js").Traffic} Traffic */
/** @typedef {{ Service: string, Host: string, Edge: boolean, MissingSeconds: number | null, LastState?: State }} Process */
/** @typedef {{ From: string, To: string, IsRedirect?: boolean }} Route */
/** @typedef {{ Name: string, NotBefore: number, NotAfter: number }} Certificate */
/**
 * @typedef {{
 *   Host: string, Certificates: Certificate[], Routes?: Route[], RoutesOmitted?: number,
 *   Refused?: { NoRoute: number, OverLimit: number, Malformed: number }
 * }} State
 */

/** Names of services ignore case. @param {string} a @param {string} b */
export const isSameName = (a, b) => a.toLowerCase() === b.toLowerCase();

/** The names of the edges that run or are missed. @param {Traffic} [traffic] */
export function edgeNames(traffic) {
  const processes = traffic?.Processes?.filter(({ Edge }) => Edge) ?? [];
  return [...new Map(processes.map(({ Service }) => [Service.toLowerCase(), Service])).values()];
}

/** @param {Traffic | undefined} traffic @param {string} name */
export const isEdge = (traffic, name) => edgeNames(traffic).some((edge) => isSameName(edge, name));

/** What a report says about the edge of a name. @param {Traffic} traffic @param {string} name */
export function edgeOf({ Processes = [], EdgeProxies = [], Edges }, name) {
  const processes = Processes.filter(({ Edge, Service }) => Edge && isSameName(Service, name));
  const running = EdgeProxies.filter(({ Caller }) => isSameName(Caller, name)).map(({ State }) => State);
  return {
    processes,
    missing: processes.filter(({ MissingSeconds }) => MissingSeconds !== null).length,
    states: running.length ? running : processes.flatMap(({ LastState }) => LastState ?? []),
    calls: Edges.filter(({ Caller }) => isSameName(Caller, name)),
  };
}
