// @ts-check
// Folds the rows of the change log, so that the start, the stop or the failure of an instance is one line.

/**
 * @typedef {{
 *   ID: number, Time: string, Kind: string, Action: string, Node?: string, Service?: string, ServiceID?: string, CheckID?: string,
 *   Name?: string, Before?: string, Output?: string
 * }} Change
 */
/** @typedef {"starting" | "started" | "stopping" | "stopped" | "deregistered" | "failed" | "gone" | "warning" | "healthy"} Turn */
/** @typedef {Change & { turn?: Turn }} Line what has happened to an instance, or any other change as it is */

/**
 * @param {Change[]} changes oldest first
 * @param {(change: Change) => boolean} isMaintenance
 * @returns {Line[]} newest first
 */
export function story(changes, isMaintenance) {
  /** @type {Set<Line>} */
  const lines = new Set();
  /** @type {Map<string, { last?: Line, critical: Set<string | undefined> }>} */
  const instances = new Map();
  for (const change of changes) {
    // The first and the last instance of a service tell the same.
    if (change.Kind === "service") continue;
    if (!change.ServiceID || change.Action === "changed" || isMaintenance(change)) {
      lines.add(change);
      continue;
    }

    const key = `${change.Node} ${change.ServiceID}`;
    const known = (change.Action !== "registered" && instances.get(key)) || { last: undefined, critical: new Set() };
    instances.set(key, known);
    if (change.Action === "critical") known.critical.add(change.CheckID);
    else known.critical.delete(change.CheckID);

    const next = turnOf(change, known.last?.turn, known.critical.size > 0);
    if (!next) continue;
    if (next.replaces && known.last) lines.delete(known.last);
    known.last = { ...change, turn: next.turn };
    lines.add(known.last);
  }
  return [...lines].reverse();
}

/**
 * What a change means for its instance; nothing if its last line still holds.
 * @param {Change} change
 * @param {Turn | undefined} last
 * @param {boolean} isCritical whether one of its checks is critical after the change
 * @returns {{ turn: Turn, replaces?: boolean } | undefined}
 */
function turnOf({ Action, Before, Output }, last, isCritical) {
  if (Action === "registered") return { turn: "started" };
  if (Action === "deregistered") {
    if (last === "failed") return { turn: "gone", replaces: true };
    // Without a drain, the log does not tell a stop from a crash.
    return last === "stopping" ? { turn: "stopped", replaces: true } : { turn: "deregistered" };
  }
  if (last === "stopping" && isCritical) return undefined;
  if (Action === "critical" && Output?.split(":")[0] === "draining") return { turn: "stopping", replaces: last === "starting" };
  if (last === "starting") return isCritical ? undefined : { turn: "started", replaces: true };
  // A new check is critical until its first result.
  const turn = !Output || Output.startsWith("starting: ") ? "starting" : "failed";
  if (!Before) return Action === "critical" ? { turn, replaces: last === "started" } : undefined;
  if (isCritical) return last === "failed" ? undefined : { turn: "failed" };
  if (Action === "warning") return { turn: "warning" };
  return Before === "passing" ? undefined : { turn: "healthy" };
}
