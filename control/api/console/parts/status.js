// @ts-check
// The status of checks, instances and nodes: always an icon and a word.

import { count } from "../lib/format.js";
import { html } from "../lib/ui.js";
import { Icon } from "./icon.js";

/** @typedef {"passing" | "warning" | "critical" | "maintenance" | "none"} Status */

/** Worst last. */
const ORDER = ["none", "passing", "maintenance", "warning", "critical"];

/** @param {string} status */
export const rank = (status) => ORDER.indexOf(status);

/** @typedef {{ Node: string, CheckID: string, Name: string, Status: string, Output: string, Notes: string, ServiceID: string, ServiceName: string, Type?: string, Interval?: string }} Check */

/**
 * The status that checks give together. Maintenance is a critical check of its own, and hides the others.
 * @param {Check[]} checks
 * @returns {Status}
 */
export function worst(checks) {
  if (checks.some(isMaintenance)) return "maintenance";
  const statuses = checks.map(({ Status }) => /** @type {Status} */ (Status));
  return statuses.reduce((worst, status) => (rank(status) > rank(worst) ? status : worst), "passing");
}

/** @param {{ CheckID: string }} check */
export function isMaintenance({ CheckID }) {
  return CheckID === "_node_maintenance" || CheckID.startsWith("_service_maintenance:");
}

/** Whether it is the maintenance by which a release keeps calls away from an instance. @param {{ CheckID: string }} check */
export const isHold = ({ CheckID }) => CheckID.startsWith("_service_maintenance:_release:");

const WORDS = { passing: "Passing", warning: "Warning", critical: "Critical", maintenance: "Maintenance", none: "No checks" };

/**
 * @param {{ status: string, children?: any }} props the children replace the word
 */
export function StatusBadge({ status, children }) {
  const known = /** @type {Status} */ (status in WORDS ? status : "none");
  return html`<span class="status ${known}"><${Icon} name=${known} />${children ?? WORDS[known]}</span>`;
}

/**
 * Numbers by status, each with its icon; the worst first.
 * @param {{ counts: Partial<Record<Status, number>>, of: string }} props
 */
export function StatusCounts({ counts, of }) {
  const shown = [...ORDER].reverse().filter((status) => counts[/** @type {Status} */ (status)]);
  return html`<span class="status-counts">
    ${shown.map((status) => {
      const number = counts[/** @type {Status} */ (status)] ?? 0;
      return html`<span key=${status} class="status ${status}" title="${count(number, of)} ${status}">
        <${Icon} name=${status} />${number.toLocaleString("en")}<span class="hidden"> ${status}</span>
      </span>`;
    })}
  </span>`;
}
