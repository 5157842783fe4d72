// @ts-check
// A line chart over time. The lines stretch with the page; the labels are HTML, so that they keep their size.

import { html } from "../lib/ui.js";

/** @typedef {(number | null)[]} Values one for each step; `null` is a gap */
/** @typedef {{ key: string, style: string, values: Values }} Line `style` has its classes */
/** @typedef {{ at: number, kind: string }} Mark `at` is the place on the time axis, in 0..=1 */

/** The next round number whose half is round, too. @param {number} value */
export function roundUp(value) {
  if (!(value > 0)) return 1;
  const power = 10 ** Math.floor(Math.log10(value));
  return power * ([1, 2, 3, 4, 6, 8].find((factor) => power * factor >= value) ?? 10);
}

/**
 * @param {{
 *   title: string, reading: string, lines: Line[], range: [number, number], unit: string, marks: Mark[], times: string[],
 *   steps: number, cursor: number | null, point: (step: number | null) => void
 * }} props `reading` is the value at the cursor, which the pointer and the arrow keys move; `times` label the axis
 */
export function Chart({ title, reading, lines, range: [low, high], unit, marks, times, steps, cursor, point }) {
  const x = (/** @type {number} */ step) => (((step + 0.5) / steps) * 100).toFixed(2);
  const y = (/** @type {number} */ value) => (((high - value) / (high - low)) * 100).toFixed(2);
  // `h0` makes a dot of a point between two gaps.
  const path = (/** @type {Values} */ values) =>
    values
      .map((value, at) => (value === null ? "" : typeof values[at - 1] === "number" ? `L${x(at)} ${y(value)}` : `M${x(at)} ${y(value)}h0`))
      .join("");
  const moveTo = (/** @type {number} */ step) => point(Math.max(0, Math.min(steps - 1, step)));
  const follow = (/** @type {PointerEvent & { currentTarget: Element }} */ { currentTarget, clientX }) => {
    const { left, width } = currentTarget.getBoundingClientRect();
    moveTo(Math.floor(((clientX - left) / width) * steps));
  };
  const press = (/** @type {KeyboardEvent} */ { key }) => {
    const by = { ArrowLeft: -1, ArrowRight: 1 }[key];
    if (by) moveTo((cursor ?? steps - 1) + by);
  };
  const leave = (/** @type {PointerEvent} */ { pointerType }) => pointerType === "touch" || point(null);
  return html`<figure class="chart">
    <figcaption><span class="soft">${title}</span> <strong>${reading}</strong></figcaption>
    <div class="values" aria-hidden="true">${[high, (low + high) / 2, low].map((value) => html`<span>${value.toLocaleString("en")}${unit}</span>`)}</div>
    <svg viewBox="0 0 100 100" preserveAspectRatio="none" role="img" tabindex="0" aria-label="${title} over time; the arrow keys choose a time"
      onPointerMove=${follow} onPointerDown=${follow} onPointerLeave=${leave} onKeyDown=${press} onBlur=${() => point(null)}>
      <path class="grid" d="M0 0H100M0 50H100M0 100H100" />
      ${marks.map(({ at, kind }) => html`<path class="mark ${kind}" d="M${at * 100} -4V100" />`)}
      ${lines.toReversed().map(({ key, style, values }) => html`<path key=${key} class="line ${style}" d=${path(values)} />`)}
      ${cursor !== null && html`<path class="cursor" d="M${x(cursor)} 0V100" />`}
    </svg>
    <div class="times" aria-hidden="true">${times.map((text) => html`<span>${text}</span>`)}</div>
  </figure>`;
}
