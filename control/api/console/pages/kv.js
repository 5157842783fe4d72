// @ts-check
// Keys: a folder, or one key. The path is that of Consul's console: `kv/app/` is a folder, `kv/app/name/edit` a key.

import { html } from "../lib/ui.js";
import { Folder } from "./kv/folder.js";
import { Key } from "./kv/key.js";

/** @param {{ params: Record<string, string> }} props */
export default function Keys({ params: { key = "" } }) {
  if (key === "" || key.endsWith("/")) return html`<${Folder} prefix=${key} />`;
  return html`<${Key} name=${key.replace(/\/edit$/, "")} />`;
}
