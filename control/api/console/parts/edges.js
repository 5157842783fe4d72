// @ts-check
// The edges: sidecars that accept requests from outside. They do not register, so only the traffic report has them.

import { usePolled } from "../lib/poll.js";
import { html } from "../lib/ui.js";
import { Icon } from "./icon.js";

/** @typedef {import("./traffic.js").Traffic} Traffic */
/** @typedef {{ Service: string, Host: string, Edge: boolean, MissingSeconds: number | null }} Process */
/** @typedef {{ From: string, To: string, IsRedirect?: boolean }} Route */
/** @typedef {{ Name: string, NotBefore: number, NotAfter: number }} Certificate */
/**
 * @typedef {{
 *   Host: string, Certificates: Certificate[], Routes?: Route[], RoutesOmitted?: number,
 *   Refused?: { NoRoute: number, OverLimit: number, Malformed: number }
 * }} State
 */
/** @typedef {import("../pages/overview.js").Urgent} Urgent */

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
  return {
    processes,
    missing: processes.filter(({ MissingSeconds }) => MissingSeconds !== null).length,
    states: EdgeProxies.filter(({ Caller }) => isSameName(Caller, name)).map(({ State }) => State),
    calls: Edges.filter(({ Caller }) => isSameName(Caller, name)),
  };
}

/**
 * The problems that the server finds for the overview. It judges the certificates and the settings of edges, too.
 * @param {boolean} hasEdges nothing is read without any
 * @returns {{ problems?: Urgent[], error: Error | null }}
 */
export function useProblems(hasEdges) {
  const { value, error } = usePolled(hasEdges ? "/v1/status/problems" : null);
  return { problems: value?.Problems, error };
}

/** Says why the problems of edges are missing or old. @param {{ error: Error | null }} props */
export function Unjudged({ error }) {
  return error && html`<p class="note"><${Icon} name="warning" /> The problems of edges cannot be read: ${error.message}</p>`;
}
