// @ts-check
// A table with sorting in the URL, and with elements only for the rows on screen, so that thousands stay quick.

import { useQuery } from "../lib/router.js";
import { html, useEffect, useLayoutEffect, useMemo, useRef, useState } from "../lib/ui.js";
import { Icon } from "./icon.js";

/**
 * @template Row
 * @typedef {object} Column
 * @property {string} key names the column in the URL
 * @property {string} label
 * @property {(row: Row) => any} cell
 * @property {(a: Row, b: Row) => number} [order] makes the column sortable
 * @property {string} [kind] any of `number` (aligned right), `wide` (hidden below 1200 px) and `medium` (hidden below 760 px)
 * @property {string} [width] such as `7rem`; the others share the rest
 */

/** The height of a row, in pixels; `--row` in parts.css. */
const ROW = 34;
/** Rows outside the screen that have elements, on each side. */
const MORE = 12;

/**
 * @template Row
 * @param {{
 *   label: string, rows: Row[], columns: Column<Row>[], rowKey: (row: Row) => string,
 *   href?: (row: Row) => string, sort?: string, name?: string, tone?: (row: Row) => string
 * }} props
 * `sort` is the key of the first order, with `-` for the reverse; `name` tells the tables of one page apart;
 * `tone` is a class of the row. With `href`, Enter or a click on a row opens it.
 */
export function Table({ label, rows, columns, rowKey, href, sort = "", name = "sort", tone }) {
  const [by, setBy] = useQuery(name, sort);
  const down = by.startsWith("-");
  const column = columns.find(({ key }) => key === by.replace(/^-/, ""));
  const sorted = useMemo(() => {
    const order = column?.order;
    if (!order) return rows;
    return [...rows].sort((a, b) => (down ? -order(a, b) : order(a, b)));
  }, [rows, by]);

  const table = useRef(/** @type {HTMLTableElement | null} */ (null));
  const [first, last] = useWindow(table, sorted.length);
  const focus = useRowFocus(table, sorted.length);
  const shown = sorted.slice(first, last);

  return html`<table ref=${table} class="rows" data-rows aria-label=${label} aria-rowcount=${sorted.length + 1}>
    <colgroup>
      ${columns.map(({ key, kind, width }) => html`<col key=${key} class=${kind} style=${width ? { width } : undefined} />`)}
    </colgroup>
    <thead>
      <tr aria-rowindex="1">
        ${columns.map(({ key, label, kind, order }) => {
          const state = column?.key !== key ? undefined : down ? "descending" : "ascending";
          const next = column?.key === key && !down ? `-${key}` : key;
          return html`<th key=${key} scope="col" class=${kind} aria-sort=${state}>
            ${
              order
                ? html`<button type="button" class="sort" onClick=${() => setBy(next)}>
                  ${label}${state && html`<${Icon} name=${down ? "down" : "up"} />`}
                </button>`
                : label
            }
          </th>`;
        })}
      </tr>
    </thead>
    <tbody>
      ${first > 0 && html`<tr key="before" aria-hidden="true"><td class="gap" style=${{ height: `${first * ROW}px` }}></td></tr>`}
      ${shown.map((row, at) => {
        const open = href?.(row);
        return html`<tr
          key=${`row ${rowKey(row)}`}
          class=${tone?.(row)}
          data-row=${first + at}
          aria-rowindex=${first + at + 2}
          onClick=${open && followRow}
          onFocusIn=${() => focus(first + at)}
        >
          ${columns.map(({ key, kind, cell }, place) => {
            const content = cell(row);
            return html`<td key=${key} class=${kind}>${place === 0 && open ? html`<a class="row-link" href=${open}>${content}</a>` : content}</td>`;
          })}
        </tr>`;
      })}
      ${
        last < sorted.length &&
        html`<tr key="after" aria-hidden="true"><td class="gap" style=${{ height: `${(sorted.length - last) * ROW}px` }}></td></tr>`
      }
    </tbody>
  </table>`;
}

/**
 * A click beside the link opens the row, too, unless it selects text or hits something of its own.
 * @param {MouseEvent & { currentTarget: HTMLElement }} event
 */
function followRow(event) {
  const target = /** @type {Element} */ (event.target);
  if (target.closest("a, button, input, label, summary") || getSelection()?.toString()) return;
  const link = /** @type {HTMLElement | null} */ (event.currentTarget.querySelector(".row-link"));
  link?.dispatchEvent(new MouseEvent("click", { bubbles: true, cancelable: true, ctrlKey: event.ctrlKey, metaKey: event.metaKey }));
}

/**
 * The range of rows that need elements.
 * @param {import("preact").RefObject<HTMLTableElement | null>} table
 * @param {number} length
 */
function useWindow(table, length) {
  const [range, setRange] = useState([0, 60]);
  useLayoutEffect(() => {
    const measure = () => {
      const body = table.current?.tBodies[0];
      if (!body) return;
      const above = -body.getBoundingClientRect().top;
      const first = Math.max(0, Math.floor(above / ROW) - MORE);
      // A table below the window has its first rows too, for the search of the browser and for screen readers.
      const last = Math.max(MORE, Math.ceil((above + innerHeight) / ROW) + MORE);
      // A new range for each few rows only, so that scrolling does not draw for each event.
      const steps = [Math.floor(first / 8) * 8, Math.ceil(last / 8) * 8];
      setRange((now) => (now[0] === steps[0] && now[1] === steps[1] ? now : steps));
    };
    measure();
    addEventListener("scroll", measure, { passive: true });
    addEventListener("resize", measure);
    return () => {
      removeEventListener("scroll", measure);
      removeEventListener("resize", measure);
    };
  }, [length]);
  return [Math.min(range[0], length), Math.min(range[1], length)];
}

/**
 * Moves the focus between rows with `j` and `k`. Returns a function that notes which row has it.
 * @param {import("preact").RefObject<HTMLTableElement | null>} table
 * @param {number} length
 */
function useRowFocus(table, length) {
  const current = useRef(-1);
  useEffect(() => {
    const element = table.current;
    if (!element) return;
    const move = (/** @type {Event} */ event) => {
      const inside = element.contains(document.activeElement);
      const step = /** @type {CustomEvent<number>} */ (event).detail;
      const next = inside || current.current >= 0 ? current.current + step : 0;
      if (next < 0 || next >= length) return;
      current.current = next;
      const body = element.tBodies[0].getBoundingClientRect();
      const top = body.top + next * ROW;
      if (top < 120) scrollBy(0, top - 120);
      else if (top + ROW > innerHeight - 40) scrollBy(0, top + ROW - innerHeight + 40);
      // The row may get its elements only after the scroll event.
      const focus = () => {
        const row = element.querySelector(`[data-row="${next}"]`);
        const target = row?.querySelector("a, button");
        if (target instanceof HTMLElement) target.focus({ preventScroll: true });
        return Boolean(row);
      };
      if (!focus()) setTimeout(focus, 50);
    };
    element.addEventListener("move-row", move);
    return () => element.removeEventListener("move-row", move);
  }, [length]);
  return (/** @type {number} */ at) => (current.current = at);
}
