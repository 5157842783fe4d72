// @ts-check
// The list of keys.

import { shortcuts } from "../lib/keys.js";
import { html } from "../lib/ui.js";
import { Dialog } from "../parts/action.js";

/** @param {{ close: () => void }} props */
export function Help({ close }) {
  const all = [
    { keys: "Ctrl K", label: "Search" },
    ...shortcuts,
    { keys: "Enter", label: "Open the row" },
    { keys: "Esc", label: "Leave a field or dialog" },
  ];
  return html`<${Dialog} title="Keys" close=${close}>
    <dl class="keys">
      ${all.map(({ keys, label }) => html`<div key=${keys}><dt>${keys.split(" ").map((key) => html`<kbd>${key}</kbd> `)}</dt><dd>${label}</dd></div>`)}
    </dl>
    <div class="buttons"><button type="button" class="button" onClick=${close}>Close</button></div>
  <//>`;
}
