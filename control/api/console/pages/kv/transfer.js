// @ts-check
// Import and export of keys in the format of `consul kv export`.

import { download } from "../../lib/download.js";
import { count } from "../../lib/format.js";
import { base64, below, bytes, fromExport, putAll, toExport } from "../../lib/kv.js";
import { html, useState } from "../../lib/ui.js";
import { Action } from "../../parts/action.js";
import { notify } from "../../parts/notice.js";

/** @param {{ prefix: string }} props */
export function Export({ prefix }) {
  const [busy, setBusy] = useState(false);
  const save = async () => {
    setBusy(true);
    try {
      const entries = await below(prefix, "recurse");
      download(
        `keys${prefix ? `-${prefix.replace(/[^\w.-]+/g, "-").replace(/-$/, "")}` : ""}.json`,
        new Blob([toExport(entries)], { type: "application/json" }),
      );
      notify(`Exported ${count(entries.length, "key")}`);
    } catch (error) {
      notify(`Nothing was exported: ${/** @type {Error} */ (error).message}`);
    }
    setBusy(false);
  };
  return html`<button type="button" class="button" disabled=${busy} onClick=${save}>${busy ? "Reading …" : "Export"}</button>`;
}

/** @typedef {{ key: string, flags: import("../../lib/kv.js").Flags, value: string, index: number }} Row */
/** @typedef {{ added: Row[], changed: Row[], same: number }} Plan */

/**
 * Compares a file with the cluster.
 * @param {string} content
 * @returns {Promise<Plan>}
 */
async function plan(content) {
  const rows = fromExport(content);
  /** @type {Plan} */
  const found = { added: [], changed: [], same: 0 };
  if (!rows.length) return found;
  // One read of what the keys have in common is cheaper than one for each.
  const names = rows.map(({ key }) => key).sort();
  const [first, last] = [names[0], names[names.length - 1]];
  let common = 0;
  while (common < first.length && first[common] === last[common]) common++;
  const known = new Map(
    (await below(first.slice(0, common).replace(/[\uD800-\uDBFF]$/, ""), "recurse")).map((entry) => [entry.Key, entry]),
  );
  for (const { key, flags, value } of rows) {
    const entry = known.get(key);
    const row = { key, flags, value: base64(bytes(value)), index: entry?.ModifyIndex ?? 0 };
    if (!entry) found.added.push(row);
    else if ((entry.Value ?? "") !== row.value || String(entry.Flags) !== String(flags)) found.changed.push(row);
    else found.same++;
  }
  return found;
}

/** Windows PowerShell saves redirected output as UTF-16 with a byte order mark. @param {File} file */
async function readText(file) {
  const data = new Uint8Array(await file.arrayBuffer());
  return new TextDecoder(data[0] === 0xff ? "utf-16le" : data[0] === 0xfe ? "utf-16be" : "utf-8").decode(data);
}

export function Import() {
  const [due, setDue] = useState(/** @type {Plan | null} */ (null));
  const [problem, setProblem] = useState("");
  const [done, setDone] = useState(0);
  const reset = () => {
    setDue(null);
    setProblem("");
    setDone(0);
  };
  const choose = async (/** @type {{ currentTarget: HTMLInputElement }} */ { currentTarget: { files } }) => {
    reset();
    try {
      if (files?.[0]) setDue(await plan(await readText(files[0])));
    } catch (error) {
      setProblem(/** @type {Error} */ (error).message);
    }
  };
  const all = due ? [...due.changed, ...due.added] : [];
  const run = async () => {
    if (!all.length) throw new Error("There is nothing to write.");
    await putAll(all, setDone);
  };
  return html`<${Action} label="Import" title="Import keys" confirm=${all.length ? `Write ${count(all.length, "key")}` : "Write"} reset=${reset} run=${run} done="Imported">
    <label class="field">
      <span>File</span>
      <input type="file" accept=".json,application/json" onChange=${choose} />
      <small>In the format of <code>consul kv export</code>, as Export writes it. Keys that the file does not name stay.</small>
    </label>
    ${problem && html`<div class="problem" role="alert">${problem}</div>`}
    ${
      due &&
      html`<p role="status">
        ${count(due.added.length, "key")} new, <strong>${count(due.changed.length, "key")} replaced</strong>, ${due.same} equal. A key that changes before it is written stops the import.
      </p>
      ${
        due.changed.length > 0 &&
        html`<ul>
        ${due.changed.slice(0, 10).map(({ key }) => html`<li key=${key}><code>${key}</code></li>`)}
        ${due.changed.length > 10 && html`<li class="soft">and ${count(due.changed.length - 10, "other")}</li>`}
      </ul>`
      }`
    }
    ${done > 0 && html`<progress max=${all.length} value=${done}>${done}</progress>`}
  <//>`;
}
