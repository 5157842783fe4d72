// @ts-check
// Icons, drawn in a square of 16 units with the colour of the text. A word stands beside each, so they are hidden from
// screen readers.

import { html } from "../lib/ui.js";

/** @type {Record<string, string>} */
const LINES = {
  overview: "M2.5 8.5 8 3l5.5 5.5M4 7.5V13h8V7.5",
  services: "M2.5 3h11v4h-11zM2.5 9h11v4h-11zM5 5h.01M5 11h.01",
  nodes: "M8 1.8 13.4 5v6L8 14.2 2.6 11V5zM2.6 5 8 8.2 13.4 5M8 8.2v6",
  keys: "M2.5 4h4l1.5 1.7h5.5V13h-11z",
  sessions: "M4 7.5h8V13H4zM5.5 7.5V5a2.5 2.5 0 0 1 5 0v2.5",
  events: "M2 8h2.8l1.8-4.5 2.8 9L11.2 8H14",
  cluster:
    "M8 5.2a1.7 1.7 0 1 0 0-3.4 1.7 1.7 0 0 0 0 3.4M3.5 14a1.7 1.7 0 1 0 0-3.4 1.7 1.7 0 0 0 0 3.4M12.5 14a1.7 1.7 0 1 0 0-3.4 1.7 1.7 0 0 0 0 3.4M7.2 5 4.4 10.7M8.8 5l2.8 5.7M5.2 12.3h5.6",
  access: "M8 1.8 13 3.6v4c0 3.2-2.1 5.5-5 6.6-2.9-1.1-5-3.4-5-6.6v-4zM5.8 8l1.6 1.6 2.9-3.2",
  intentions: "M2 5h9.5M9 2.5 11.5 5 9 7.5M14 11H4.5M7 8.5 4.5 11 7 13.5",
  certificates: "M3 2.5h10v8H8M5 5.5h6M5 7.8h3M5 13.5a2 2 0 1 0 0-4 2 2 0 0 0 0 4M4 13l-.5 2L5 14.3 6.5 15 6 13",
  topology: "M1.5 6.3h4v3.4h-4zM10.5 2h4v3.4h-4zM10.5 10.6h4V14h-4zM5.5 8H8M10.5 3.7H8v8.6h2.5",
  balance: "M2 8h4l5-4.5h3M6 8l5 4.5h3M12 2l2 1.5L12 5M12 11l2 1.5-2 1.5",
  search: "M7 11.5a4.5 4.5 0 1 0 0-9 4.5 4.5 0 0 0 0 9M10.3 10.3 14 14",
  menu: "M2.5 4h11M2.5 8h11M2.5 12h11",
  close: "M4 4l8 8M12 4l-8 8",
  more: "M6 3.5 10.5 8 6 12.5",
  up: "M4 10l4-4 4 4",
  down: "M4 6l4 4 4-4",
  passing: "M8 14A6 6 0 1 0 8 2a6 6 0 0 0 0 12M5.3 8.2l1.9 1.9 3.5-4",
  warning: "M8 2.2 14.3 13.3H1.7zM8 6.5v3M8 11.5h.01",
  critical: "M5.5 2h5L14 5.5v5L10.5 14h-5L2 10.5v-5zM6 6l4 4M10 6l-4 4",
  maintenance: "M8 14A6 6 0 1 0 8 2a6 6 0 0 0 0 12M6.3 5.8v4.4M9.7 5.8v4.4",
  none: "M8 14A6 6 0 1 0 8 2a6 6 0 0 0 0 12M5.5 8h5",
  theme: "M8 14A6 6 0 1 0 8 2a6 6 0 0 0 0 12M8 2v12M8 5h4.5M8 8h6M8 11h4.5",
  key: "M5.5 13a3 3 0 1 0 0-6 3 3 0 0 0 0 6M7.7 7.8 13 2.5M10.5 5l2 2",
  pause: "M5.5 3.5v9M10.5 3.5v9",
  play: "M5 3l8 5-8 5z",
  copy: "M5.5 5.5h8v8h-8zM10.5 5.5v-3h-8v8h3",
  help: "M8 14A6 6 0 1 0 8 2a6 6 0 0 0 0 12M6.2 6.3A1.8 1.8 0 1 1 8 8.3v1M8 11.5h.01",
  lock: "M4 7.5h8V13H4zM5.5 7.5V5a2.5 2.5 0 0 1 5 0v2.5",
  add: "M8 3v10M3 8h10",
};

/** @param {{ name: string }} props */
export function Icon({ name }) {
  return html`<svg class="icon" viewBox="0 0 16 16" aria-hidden="true"><path d=${LINES[name] ?? LINES.none} /></svg>`;
}
