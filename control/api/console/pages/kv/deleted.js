// @ts-check
// The deleted keys below a directory that can be restored. Keys that were deleted together are one row.

import { write } from "../../lib/api.js";
import { count } from "../../lib/format.js";
import { keyHistory } from "../../lib/history.js";
import { folderOf, page } from "../../lib/kv.js";
import { useData } from "../../lib/live.js";
import { html, useState } from "../../lib/ui.js";
import { Action } from "../../parts/action.js";
import { notify } from "../../parts/notice.js";
import { Origin, Purge } from "../../parts/versions.js";

/** @typedef {import("../../lib/history.js").Version} Version */

/** The deletions that are listed at first, and the keys that a dialog names. */
const LISTED = 12;

/** @param {{ prefix: string }} props */
export function Deleted({ prefix }) {
  const { value, error } = useData(`${keyHistory(prefix)}?deleted`, [["kv", prefix]]);
  const [shown, setShown] = useState(LISTED);
  const [warning, setWarning] = useState("");
  if (error) return html`<p class="note">Deleted keys cannot be listed: ${error.message}</p>`;
  /** @type {Record<number, Version[]>} */
  const byVersion = {};
  for (const version of value ?? []) (byVersion[version.Version] ??= []).push(version);
  const deletions = Object.values(byVersion).sort(([a], [b]) => b.Version - a.Version);
  if (!deletions.length && !warning) return null;
  return html`<section class="card deleted" aria-label="Deleted keys">
    <div class="card-head"><h2>Deleted keys</h2>${prefix && html`<${Purge} name="all keys in ${prefix} (deleted or not)" path="${keyHistory(prefix)}?recurse" />`}</div>
    ${warning && html`<p class="problem" role="alert">${warning}</p>`}
    <ul class="versions">${deletions.slice(0, shown).map((keys) => html`<${Deletion} key=${keys[0].Version} keys=${keys} warn=${setWarning} />`)}</ul>
    ${deletions.length > shown && html`<button type="button" class="button small" onClick=${() => setShown(shown * 4)}>Show earlier deletions</button>`}
  </section>`;
}

/** The only key, or the deepest directory that contains all. @param {Version[]} keys */
function rootOf(keys) {
  if (keys.length === 1) return keys[0].Key;
  let root = keys[0].Key.replace(/[^/]*$/, "");
  while (!keys.every(({ Key }) => Key.startsWith(root))) root = root === "/" ? "" : folderOf(root);
  return root;
}

/** @param {{ keys: Version[], warn: (text: string) => void }} props */
function Deletion({ keys, warn }) {
  const [root, number] = [rootOf(keys), count(keys.length, "key")];
  const restore = async () => {
    const tree = `${keyHistory(root)}?recurse&version=${keys[0].Version}`;
    const { Keys, Missing } = await write(tree).catch((error) => {
      // A token may have the right to one key, and not to its name as a prefix.
      if (error.status === 403 && keys.length === 1) return write(`${keyHistory(root)}?cas=0`);
      throw error;
    });
    notify(`Restored ${count(Keys.length, "key")}`);
    if (Missing) warn(`The history lacks ${count(Missing, "key")} of that deletion. Only a snapshot or an export can bring them back.`);
  };
  return html`<li>
    <span>${root && html`<a href=${page(root)}>${root}</a> `}${keys.length > 1 && html`<span class="soft">(${number})</span>`}</span>
    <${Origin} version=${keys[0]} />
    <div class="actions">
      <${Action} label="Restore" kind="small" title="Restore ${root || number}" confirm="Restore ${number}" run=${restore}>
        <p>Each key gets its last value back. A key that was written again since stays as it is.</p>
        <ul>
          ${keys.slice(0, LISTED).map(({ Key }) => html`<li key=${Key}><a class="mono" href=${page(Key)}>${Key}</a></li>`)}
          ${keys.length > LISTED && html`<li class="soft">and ${count(keys.length - LISTED, "other")}</li>`}
        </ul>
      <//>
    </div>
  </li>`;
}
