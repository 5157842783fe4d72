// @ts-check
// The share of calls that each target gets, and how many instances serve it now.

import { url } from "../../lib/api.js";
import { useData } from "../../lib/live.js";
import { html } from "../../lib/ui.js";
import { StatusBadge, worst } from "../../parts/status.js";
import { targetName } from "./rules.js";

/** @typedef {import("./rules.js").ConfigEntry} ConfigEntry */
/** @typedef {import("./rules.js").Target & { weight: number }} Share */

/** @param {{ name: string, shares: Share[], resolver: ConfigEntry | null }} props `resolver` has the subsets of the service */
export function Shares({ name, shares, resolver }) {
  return html`<ul class="shares">
    ${shares.map((share, at) => html`<${Row} key=${`${at} ${share.service} ${share.subset}`} name=${name} share=${share} resolver=${resolver} />`)}
  </ul>`;
}

/** @param {{ name: string, share: Share, resolver: ConfigEntry | null }} props */
function Row({ name, share, resolver }) {
  const service = share.service || name;
  const own = service === name;
  const subset = own && share.subset ? resolver?.Subsets?.[share.subset] : undefined;
  const missing = own && share.subset !== "" && !subset;
  const filter = subset?.Filter;
  const path = missing
    ? null
    : filter
      ? url`/v1/health/service/${service}?stale&filter=${filter}`
      : url`/v1/health/service/${service}?stale`;
  const data = useData(path, [["service", service]]);
  /** @type {{ Checks: import("../../parts/status.js").Check[] }[]} */
  const rows = data.value ?? [];
  const usable = rows.filter(({ Checks }) => ["passing", ...(subset?.OnlyPassing ? [] : ["warning"])].includes(worst(Checks))).length;
  return html`<li>
    <span class="share">${share.weight.toLocaleString("en")} %</span>
    <span class="share-bar" aria-hidden="true"><span style=${{ width: `${Math.min(100, share.weight)}%` }}></span></span>
    <span class="target">${targetName({ ...share, service }, name)}</span>
    ${
      missing
        ? html`<${StatusBadge} status="critical">No such subset<//>`
        : data.error
          ? html`<${StatusBadge} status="critical"><span class="text">${data.error.message}</span><//>`
          : data.value && html`<${StatusBadge} status=${usable ? "passing" : "critical"}>${usable} of ${rows.length} instances usable<//>`
    }
  </li>`;
}
