// @ts-check
// The instances whose checks are critical on purpose: in maintenance, held back, starting or draining.

import { url } from "../lib/api.js";
import { useData } from "../lib/live.js";
import { useMemo } from "../lib/ui.js";

const ON_PURPOSE = url`/v1/health/state/critical?stale&filter=${'CheckID matches "^_service_maintenance:" or Output matches "^(starting: |draining(:|$))"'}`;

/** Their checks, and how many of them a service has. */
export function useExcused() {
  const { value } = useData(ON_PURPOSE, [["service"]]);
  return useMemo(() => {
    /** @type {import("./status.js").Check[]} */
    const checks = value ?? [];
    /** @type {Map<string, Set<string>>} */
    const places = new Map();
    for (const { ServiceName, Node, ServiceID } of checks)
      places.set(ServiceName, (places.get(ServiceName) ?? new Set()).add(`${Node} ${ServiceID}`));
    return { checks, of: (/** @type {string} */ service) => places.get(service)?.size ?? 0 };
  }, [value]);
}
