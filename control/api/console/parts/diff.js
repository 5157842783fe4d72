// @ts-check
// Two texts side by side, old left and new right, with the lines around each change.

import { pairs } from "../lib/diff.js";
import { count } from "../lib/format.js";
import { describe, normalize } from "../lib/line-ends.js";
import { html, useMemo, useState } from "../lib/ui.js";

/** Equal lines shown around a change. */
const AROUND = 3;

/** @typedef {import("../lib/diff.js").Pair} Pair */

/**
 * Joins the pairs to show and the runs of equal lines to fold.
 * @param {Pair[]} all
 * @returns {(Pair | { folded: Pair[] })[]}
 */
function fold(all) {
  const near = new Set();
  all.forEach(({ same }, at) => {
    for (let next = at - AROUND; !same && next <= at + AROUND; next++) near.add(next);
  });
  /** @type {(Pair | { folded: Pair[] })[]} */
  const rows = [];
  all.forEach((pair, at) => {
    const last = rows.at(-1);
    if (near.has(at)) rows.push(pair);
    else if (last && "folded" in last) last.folded.push(pair);
    else rows.push({ folded: [pair] });
  });
  return rows;
}

/**
 * @param {{ before: string, after: string, names?: [string, string] }} props
 */
export function Diff({ before, after, names = ["Before", "After"] }) {
  const rows = useMemo(() => fold(pairs(normalize(before), normalize(after))), [before, after]);
  const [whole, setWhole] = useState(false);
  if (before === after) return html`<p class="soft">Both are equal.</p>`;
  const heading = (/** @type {string} */ text, /** @type {number} */ side) =>
    html`<th scope="col" colspan="2">${[names[side], describe(text)].filter(Boolean).join(", ")}</th>`;
  return html`<div class="diff" tabindex="0" role="group" aria-label=${names.join(", then: ")}>
    <table>
      <colgroup><col class="place" /><col /><col class="place" /><col /></colgroup>
      <thead><tr>${[before, after].map(heading)}</tr></thead>
      <tbody>
        ${rows.map((row, at) => {
          if (!("folded" in row)) return html`<${Line} key=${at} pair=${row} />`;
          if (whole) return row.folded.map((pair, place) => html`<${Line} key=${`${at} ${place}`} pair=${pair} />`);
          return html`<tr key=${at} class="folded">
            <td colspan="4"><button type="button" class="sort" onClick=${() => setWhole(true)}>${count(row.folded.length, "equal line")}</button></td>
          </tr>`;
        })}
      </tbody>
    </table>
  </div>`;
}

/** @param {{ pair: Pair }} props */
function Line({ pair: { old, now, same } }) {
  return html`<tr>
    <td class="place">${old?.number}</td>
    <td class=${same ? "" : old ? "gone" : "void"}>${!same && old && html`<span class="hidden">Removed: </span>`}${old?.text}</td>
    <td class="place">${now?.number}</td>
    <td class=${same ? "" : now ? "added" : "void"}>${!same && now && html`<span class="hidden">Added: </span>`}${now?.text}</td>
  </tr>`;
}
