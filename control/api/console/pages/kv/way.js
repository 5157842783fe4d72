// @ts-check
// The folders above a key, each as a link.

import { page } from "../../lib/kv.js";
import { html } from "../../lib/ui.js";

/** @param {{ name: string }} props */
export function Way({ name }) {
  const parts = name.split("/").slice(0, name.endsWith("/") ? -2 : -1);
  let prefix = "";
  const links = parts.map((part) => {
    prefix += `${part}/`;
    return html`<a key=${prefix} href=${page(prefix)}>${part}/</a>`;
  });
  return html`<div role="navigation" class="way" aria-label="Directories above"><a href=${page("")}>Keys</a>${links}</div>`;
}
