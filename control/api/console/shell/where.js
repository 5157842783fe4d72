// @ts-check
// The datacenter and the node in the top bar. With several datacenters, one can be chosen.

import { datacenters, self } from "../lib/live.js";
import { openDatacenter } from "../lib/router.js";
import { html } from "../lib/ui.js";

/** @param {{ path: string }} props the view to open in the chosen datacenter */
export function Where({ path }) {
  const { datacenter, node } = self.value;
  if (datacenters.value.length < 2) return html`<span class="where">${[datacenter, node].filter(Boolean).join(" · ")}</span>`;
  const choose = (/** @type {{ currentTarget: HTMLSelectElement }} */ { currentTarget }) => {
    openDatacenter(currentTarget.value, path);
    // The browser may bring this page back as it was left.
    currentTarget.value = datacenter;
  };
  return html`<select class="datacenter" aria-label="Datacenter" value=${datacenter} onChange=${choose}>
      ${datacenters.value.toSorted().map((name) => html`<option key=${name} value=${name}>${name}</option>`)}
    </select>
    <span class="where">${node || (datacenter !== datacenters.value[0] && `through ${datacenters.value[0]}`)}</span>`;
}
