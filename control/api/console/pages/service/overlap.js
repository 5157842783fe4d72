// @ts-check
// Warns if targets of a split share instances, which then get more than the percentages say.

import { url } from "../../lib/api.js";
import { count } from "../../lib/format.js";
import { useData } from "../../lib/live.js";
import { html } from "../../lib/ui.js";

/** @typedef {{ subset: string, weight: number }} Share */
/** @typedef {import("./rules.js").ConfigEntry | null} Resolver */

/** @param {{ name: string, shares: (Share & { service: string })[], resolver: Resolver }} props */
export function Overlaps({ name, shares, resolver }) {
  const own = shares.filter(({ service, subset }) => (service || name) === name && (!subset || resolver?.Subsets?.[subset]));
  return own.flatMap((one, at) =>
    own.slice(at + 1).map((other) => html`<${Overlap} name=${name} pair=${[one, other]} resolver=${resolver} />`),
  );
}

/** @param {{ name: string, pair: Share[], resolver: Resolver }} props */
function Overlap({ name, pair, resolver }) {
  const filters = pair.flatMap(({ subset }) => resolver?.Subsets?.[subset]?.Filter || []);
  const filter = filters.map((one) => `(${one})`).join(" and ");
  // The list of shares shows the error of an invalid filter.
  const { value } = useData(url`/v1/health/service/${name}?stale&filter=${filter}`, [["service", name]]);
  if (!value?.length) return null;
  const [one, other] = pair.map(({ subset }) => (subset ? `subset ${subset}` : "the target without a subset"));
  return html`<p class="problem" role="alert">The targets overlap: ${one} and ${other} share ${count(value.length, "instance")}. A shared instance gets calls from both percentages.</p>`;
}
