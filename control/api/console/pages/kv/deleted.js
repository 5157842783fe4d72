// @ts-check
// The deleted keys below a directory that can be restored. Keys that were deleted together are one row.

import { get, read } from "../../lib/api.js";
import { count } from "../../lib/format.js";
import { keyHistory } from "../../lib/history.js";
import { below, folderOf, keyPage, page } from "../../lib/kv.js";
import { useData } from "../../lib/live.js";
import { html, useState } from "../../lib/ui.js";
import { Action, Names } from "../../parts/action.js";
import { notify } from "../../parts/notice.js";
import { Origin, PURGED } from "../../parts/versions.js";

/** @typedef {import("../../lib/history.js").Version} Version */
/** @typedef {import("../../lib/change.js").Change} Change */
/** @typedef {import("../../lib/change.js").Step} Step */

/** The deletions that are listed at first. */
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
    <div class="card-head"><h2>Deleted keys</h2>${prefix && html`<${Purge} prefix=${prefix} />`}</div>
    ${warning && html`<p class="problem" role="alert">${warning}</p>`}
    <ul class="versions">${deletions.slice(0, shown).map((keys) => html`<${Deletion} key=${keys[0].Version} keys=${keys} warn=${setWarning} />`)}</ul>
    ${deletions.length > shown && html`<button type="button" class="button small" onClick=${() => setShown(shown * 4)}>Show earlier deletions</button>`}
  </section>`;
}

/** The only key, or the deepest directory that contains all. @param {Version[]} keys */
function rootOf(keys) {
  if (keys.length === 1) return keys[0].Key;
  let root = keys[0].Key.replace(/[^/]*$/, "");
  while (!keys.every(({ Key }) => Key.startsWith(root))) root = folderOf(root);
  return root;
}

/** @param {{ prefix: string }} props */
function Purge({ prefix }) {
  const look = async () => {
    const { text, index } = await read(`${keyHistory(prefix)}?deleted`);
    const deleted = JSON.parse(text).map((/** @type {Version} */ { Key, Version }) => `${Key}  (deleted at index ${Version})`);
    const present = (await below(prefix, "recurse")).rows.map(({ Key, ModifyIndex }) => `${Key}  (index ${ModifyIndex})`);
    return { index, keys: [...deleted, ...present] };
  };
  const run = (/** @type {Step} */ { write, state }) =>
    write(`${keyHistory(prefix)}?recurse&if-unchanged=${state.index}`, undefined, "DELETE");
  return html`<${Action} name="directory-purge" label="Purge" kind="small" danger title="Purge the history of ${prefix}" look=${look} about=${(/** @type {any} */ { keys }) => keys.join("\n")} run=${run} done="The old versions are purged.">
    ${(/** @type {Change} */ { state }) => html`<p>This removes all old versions of all keys in ${prefix} (deleted or not). ${PURGED}</p><${Names} of=${state.keys} />`}
  <//>`;
}

/** @param {{ keys: Version[], warn: (text: string) => void }} props */
function Deletion({ keys, warn }) {
  const root = rootOf(keys);
  const number = count(keys.length, "key");
  const { Version } = keys[0];
  const look = async () => {
    /** @type {Version[]} */
    const all = await get(`${keyHistory(root)}?deleted`);
    return all.filter((one) => one.Version === Version).map(({ Key }) => Key);
  };
  const restore = async (/** @type {Step} */ { write }) => {
    const { Keys, Missing } = await write(`${keyHistory(root)}?recurse&version=${Version}`).catch((error) => {
      // A token may have the right to one key, and not to its name as a prefix.
      if (error.status === 403 && keys.length === 1) return write(`${keyHistory(root)}?cas=0`);
      throw error;
    });
    notify(`Restored ${count(Keys.length, "key")}`);
    if (Missing) warn(`The history lacks ${count(Missing, "key")} of that deletion. Only a snapshot or an export can bring them back.`);
  };
  return html`<li>
    <span>${root && html`<a href=${keys.length > 1 ? page(root) : keyPage(root)}>${root}</a> `}${keys.length > 1 && html`<span class="soft">(${number})</span>`}</span>
    <${Origin} version=${keys[0]} />
    <div class="actions">
      <${Action} name="keys-restore" label="Restore" kind="small" title="Restore ${root || number}" confirm=${(/** @type {Change} */ { state }) => `Restore ${count(state.length, "key")}`} look=${look} run=${restore}>
        ${(/** @type {Change} */ { state }) => html`<p>Each key gets its last value back. A key that was written again since stays as it is.</p><${Names} of=${state} />`}
      <//>
    </div>
  </li>`;
}
