// @ts-check
// The folders as a tree. Each open folder reads its own names.

import { byName } from "../../lib/format.js";
import { folderOf, nameOf, page, path } from "../../lib/kv.js";
import { useData } from "../../lib/live.js";
import { html, useEffect, useMemo, useState } from "../../lib/ui.js";
import { Icon } from "../../parts/icon.js";

/** The most entries of one folder that the tree shows; the table beside it shows all. */
const SHOWN_MAX = 200;

/** @param {{ open: string }} props `open` is the folder or the key of the page */
export function Tree({ open }) {
  return html`<div role="navigation" class="tree" aria-label="Directories"><${Branch} prefix="" open=${open} /></div>`;
}

/** @param {{ prefix: string, open: string }} props */
function Branch({ prefix, open }) {
  const { value } = useData(`${path(prefix)}?keys&separator=/`, [["kv", prefix]]);
  const folders = useMemo(
    () => /** @type {string[]} */ (value ?? []).filter((key) => key.endsWith("/") && key !== prefix).sort(byName),
    [value, prefix],
  );
  return html`<ul>
    ${folders.slice(0, SHOWN_MAX).map((folder) => html`<${Twig} key=${folder} folder=${folder} open=${open} />`)}
    ${folders.length > SHOWN_MAX && html`<li class="soft">and ${folders.length - SHOWN_MAX} more</li>`}
  </ul>`;
}

/** @param {{ folder: string, open: string }} props */
function Twig({ folder, open }) {
  const leads = open.startsWith(folder);
  const [wide, setWide] = useState(leads);
  useEffect(() => {
    if (leads) setWide(true);
  }, [leads]);
  const name = nameOf(folder);
  const isHere = folder === open || folder === folderOf(open);
  return html`<li>
    <div>
      <button type="button" aria-expanded=${wide} aria-label=${`Directory ${name}`} onClick=${() => setWide(!wide)}><${Icon} name=${wide ? "down" : "more"} /></button>
      <a href=${page(folder)} aria-current=${isHere ? "page" : undefined}>${name}</a>
    </div>
    ${wide && html`<${Branch} prefix=${folder} open=${open} />`}
  </li>`;
}
