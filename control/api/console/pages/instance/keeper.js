// @ts-check
// Who keeps an instance registered. That decides what a change of it is worth.

import { time } from "../../lib/format.js";

/** @typedef {import("../service/service.js").Entry} Entry */

/** The SDK and the sidecar write into it when the process started, in seconds since 1970. */
const STARTED = "callboard-started";

/**
 * @typedef {object} Keeper
 * @property {"application" | "this agent" | "agent" | "catalog" | "cluster"} kind
 * @property {string} text
 */

/**
 * @param {Entry} entry
 * @param {string} self the node that serves the console
 * @returns {Keeper}
 */
export function keeperOf({ Node, Service, Checks }, self) {
  const started = Number(Service.Meta?.[STARTED]);
  if (started) return { kind: "application", text: `the application itself, running since ${time(started * 1000)}` };
  if (Service.Service === "consul") return { kind: "cluster", text: "the cluster" };
  const hasAgent = Checks.some(({ CheckID }) => CheckID === "serfHealth");
  if (!hasAgent) return { kind: "catalog", text: "the catalog, until a client removes it" };
  if (Node.Node === self) return { kind: "this agent", text: `the agent on ${Node.Node}, which serves this page` };
  return { kind: "agent", text: `the agent on ${Node.Node}` };
}
