// @ts-check
// What happened to a service, for its charts: deployments from the change log, rule changes from the history.

import { url } from "../../lib/api.js";
import { count } from "../../lib/format.js";
import { authorOf, configHistory } from "../../lib/history.js";
import { useData } from "../../lib/live.js";
import { usePolled } from "../../lib/poll.js";
import { stateOf, useRelease } from "./release.js";
import { ENTRY_TITLES } from "./rules.js";

/** @typedef {{ time: number, kind: "deployment" | "rule", text: string }} Mark */
/** @typedef {{ Time: string, Action: string, ServiceID: string }} Change */

/** Changes of instances within this time of the first are one deployment, in milliseconds. */
const TOGETHER = 30_000;

/** @param {Change[]} changes oldest first @returns {Mark[]} */
function deployments(changes) {
  /** @type {{ time: number, actions: Record<string, Set<string>> }[]} */
  const groups = [];
  for (const { Time, Action, ServiceID } of changes) {
    const time = Date.parse(Time);
    if (time > (groups.at(-1)?.time ?? 0) + TOGETHER) groups.push({ time, actions: {} });
    (groups[groups.length - 1].actions[Action] ??= new Set()).add(ServiceID);
  }
  const words = (/** @type {[string, Set<string>]} */ [action, ids]) =>
    `${ids.size > 2 ? count(ids.size, "instance") : [...ids].join(" and ")} ${action}`;
  return groups.map(({ time, actions }) => ({ time, kind: "deployment", text: Object.entries(actions).map(words).join(", ") }));
}

/** @param {import("../../lib/history.js").Version} version @returns {Mark} */
function ruleChange(version) {
  const [title, author] = [ENTRY_TITLES[version.Key.split("/")[0]], authorOf(version)];
  return {
    time: Date.parse(version.Time ?? ""),
    kind: "rule",
    text: `${title} ${version.Action === "delete" ? "removed" : "changed"}${author && ` by ${author}`}`,
  };
}

/** @param {import("./release.js").Decision} decision @returns {Mark} */
const releaseChange = (decision) => ({
  time: Date.parse(decision.Time ?? ""),
  kind: "rule",
  text: `Release of ${decision.Label} ${stateOf(decision)}`,
});

/**
 * The marks after a time, newest first, and why some may be missing.
 * @param {string} name
 * @param {number} since
 */
export function useMarks(name, since) {
  // Polled, because every flapping check of the cluster is a hint of the change log.
  const changes = usePolled(url`/v1/changes?kind=instance&service=${name}`, 5000);
  const rules = Object.keys(ENTRY_TITLES).map((kind) => useData(configHistory(kind, name), [["config", kind]]));
  const { release } = useRelease(name);
  const decisions = release ? [...release.Earlier, release.Current] : [];
  const edits = rules.flatMap(({ value }) => value ?? []);
  /** @type {Mark[]} */
  const marks = [
    ...deployments((changes.value ?? []).filter((/** @type {Change} */ { Time }) => Date.parse(Time) >= since)),
    ...[...edits.map(ruleChange), ...decisions.reverse().map(releaseChange)].filter(({ time }) => time >= since),
  ];
  return { marks: marks.sort((a, b) => b.time - a.time), error: [changes, ...rules].find(({ error }) => error)?.error };
}
