// @ts-check
// Says beside intentions which calls get past them.

import { url } from "../lib/api.js";
import { usePolled } from "../lib/poll.js";
import { html } from "../lib/ui.js";
import { Icon } from "./icon.js";

/**
 * @typedef {{
 *   Service: string, RestrictedCallers: string[], OutsideMesh: number, Permissive: boolean, Gaps: { Text: string, Remedy: string }[]
 * }} Enforcement
 */

/**
 * @param {string | null} service `*` for all that have gaps; `null` reads nothing
 * @returns {Enforcement[]}
 */
export function useEnforcement(service) {
  const path = service === "*" ? "/v1/enforcement" : url`/v1/enforcement?service=${service ?? ""}`;
  return usePolled(service ? path : null).value ?? [];
}

/** Whether a caller can get past the intentions. @param {Enforcement} row */
export const isOpen = ({ OutsideMesh, Permissive }) => OutsideMesh > 0 || Permissive;

/** @param {{ service: string }} props */
export function Gaps({ service }) {
  return useEnforcement(service).flatMap(({ Service, Gaps }) =>
    Gaps.map(
      ({ Text, Remedy }) => html`<div class="gap" key=${Service + Text}>
        <${Icon} name="critical" /><span><strong>${Service}:</strong> ${Text}. To mend it, ${Remedy}.</span>
      </div>`,
    ),
  );
}
