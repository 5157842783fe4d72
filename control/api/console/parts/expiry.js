// @ts-check
// When a certificate expires.

import { duration, time } from "../lib/format.js";
import { html } from "../lib/ui.js";
import { StatusBadge } from "./status.js";

/** @param {{ at: number, soon: number }} props in milliseconds; with less than `soon` left, the certificate needs attention */
export function Expiry({ at, soon }) {
  const left = at - Date.now();
  const status = left <= 0 ? "critical" : left < soon ? "warning" : "passing";
  return html`<${StatusBadge} status=${status}>${left <= 0 ? "Expired" : `In ${duration(left)}`}<//> <span class="soft">${time(at)}</span>`;
}
