// @ts-check
// Routing rules in words. The entries are Consul's `service-router`, `service-splitter` and `service-resolver`.

import { count } from "../../lib/format.js";

/**
 * @typedef {{ Kind: string, Name: string, ModifyIndex?: number, [field: string]: any }} ConfigEntry
 * @typedef {{ service: string, subset: string }} Target
 */

/** The kinds of config entries that a service has. @type {Record<string, string>} */
export const ENTRY_TITLES = {
  "service-router": "Routes",
  "service-splitter": "Split",
  "service-resolver": "Instance selection",
  "service-defaults": "Defaults",
  "service-intentions": "Intentions",
};

/** @param {Target} target @param {string} own the service that the rules belong to */
export function targetName({ service, subset }, own) {
  if (!service || service === own) return subset ? `subset ${subset}` : "this service";
  return subset ? `${service}, subset ${subset}` : service;
}

/** @param {any} test */
function valueTest({ Exact, Prefix, Suffix, Contains, Regex, Present }) {
  if (Exact) return `is ${Exact}`;
  if (Prefix) return `begins with ${Prefix}`;
  if (Suffix) return `ends with ${Suffix}`;
  if (Contains) return `contains ${Contains}`;
  if (Regex) return `matches ${Regex}`;
  return Present ? "is present" : "is anything";
}

/**
 * The condition of a route.
 * @param {any} route
 */
export function conditionOf({ Match }) {
  const http = Match?.HTTP;
  if (!http) return "All calls";
  const parts = [];
  if (http.Methods?.length) parts.push(`the method is ${http.Methods.join(" or ")}`);
  if (http.PathExact) parts.push(`the path is ${http.PathExact}`);
  if (http.PathPrefix) parts.push(`the path begins with ${http.PathPrefix}`);
  if (http.PathRegex) parts.push(`the path matches ${http.PathRegex}`);
  for (const header of http.Header ?? []) parts.push(`${header.Invert ? "not: " : ""}the header ${header.Name} ${valueTest(header)}`);
  for (const query of http.QueryParam ?? []) parts.push(`the parameter ${query.Name} ${valueTest(query)}`);
  return parts.length ? `If ${parts.join(", and ")}` : "All calls";
}

/**
 * What else a route does to a call.
 * @param {any} route
 */
export function effectsOf({ Destination: to }) {
  if (!to) return [];
  const parts = [];
  if (to.PrefixRewrite) parts.push(`the path becomes ${to.PrefixRewrite}`);
  if (to.RequestTimeout && to.RequestTimeout !== "0s") parts.push(`timeout ${to.RequestTimeout}`);
  if (to.NumRetries) parts.push(count(to.NumRetries, "retry", "retries"));
  if (to.RetryOn?.length) parts.push(`retry on ${to.RetryOn.join(", ")}`);
  if (to.RetryOnConnectFailure) parts.push("retry when connecting fails");
  if (to.RetryOnStatusCodes?.length) parts.push(`retry on status ${to.RetryOnStatusCodes.join(", ")}`);
  if (to.RequestHeaders || to.ResponseHeaders) parts.push("changes headers");
  return parts;
}

/** The destination of a route or split. @param {any} to @returns {Target} */
export const targetOf = (to) => ({ service: to?.Service ?? "", subset: to?.ServiceSubset ?? "" });

/**
 * How a resolver picks instances, one sentence each.
 * @param {ConfigEntry} resolver
 */
export function resolverRules(resolver) {
  const { DefaultSubset, Redirect, Failover, LoadBalancer, ConnectTimeout, RequestTimeout, Name } = resolver;
  const lines = [];
  if (Redirect) lines.push(`All calls go to ${targetName({ service: Redirect.Service, subset: Redirect.ServiceSubset }, Name)} instead.`);
  if (DefaultSubset) lines.push(`Calls that name no subset go to ${DefaultSubset}.`);
  for (const [subset, over] of Object.entries(Failover ?? {})) {
    const targets = over.Targets?.length ? over.Targets : [over];
    const names = targets.map((/** @type {any} */ to) => (to.Datacenter ? `datacenter ${to.Datacenter}` : targetName(targetOf(to), Name)));
    lines.push(`Without a usable instance, ${subset === "*" ? "calls" : `calls to ${subset}`} go to ${names.join(", then ")}.`);
  }
  if (LoadBalancer?.Policy) lines.push(`Callers balance by ${LoadBalancer.Policy.replaceAll("_", " ")}.`);
  if (ConnectTimeout && ConnectTimeout !== "0s") lines.push(`Connecting may take ${ConnectTimeout}.`);
  if (RequestTimeout && RequestTimeout !== "0s") lines.push(`A call may take ${RequestTimeout}.`);
  return lines;
}

/**
 * Where calls without a matching route go, and which share of them.
 * @param {string} name
 * @param {ConfigEntry | null} splitter
 * @param {ConfigEntry | null} resolver
 * @returns {(Target & { weight: number })[]}
 */
export function shares(name, splitter, resolver) {
  const splits = splitter?.Splits?.length ? splitter.Splits : [{ Weight: 100 }];
  return splits.map((/** @type {any} */ split) => {
    const target = targetOf(split);
    if ((!target.service || target.service === name) && !target.subset) target.subset = resolver?.DefaultSubset ?? "";
    return { ...target, weight: Number(split.Weight) || 0 };
  });
}
