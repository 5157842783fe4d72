// @ts-check
// Import and export of keys in the format of `consul kv export`.

import { download } from "../../lib/download.js";
import { count } from "../../lib/format.js";
import { below, comparable, folderOf, fromExport, putAll, toExport } from "../../lib/kv.js";
import { html, useState } from "../../lib/ui.js";
import { Action, Names, openDialog } from "../../parts/action.js";
import { Diff } from "../../parts/diff.js";
import { notify } from "../../parts/notice.js";

/** @typedef {import("../../lib/change.js").Change} Change */
/** @typedef {import("../../lib/change.js").Step} Step */
/** @typedef {import("../../lib/kv.js").Entry} Entry */
/** @typedef {import("../../lib/kv.js").Row & { old?: Entry }} Row */

/** @param {{ prefix: string }} props */
export function Export({ prefix }) {
  const [busy, setBusy] = useState(false);
  const file = `keys${prefix ? `-${prefix.replace(/[^\w.-]+/g, "-").replace(/-$/, "")}` : ""}.json`;
  const begin = async () => {
    setBusy(true);
    try {
      const { rows, filtered } = await below(prefix, "recurse");
      const keys = count(rows.length, "key");
      const save = async () => {
        download(file, new Blob([toExport(rows)], { type: "application/json" }));
        notify(`Exported ${filtered ? `only the ${keys} that this token may read` : keys}`);
      };
      const children = html`<p>This token may not read all keys${prefix && ` in ${prefix}`}. The file has only ${keys}, so it is no complete copy.</p>`;
      if (filtered) openDialog({ name: "keys-export", label: `Export ${keys}`, title: "Export a part of the keys", children, run: save });
      else await save();
    } catch (error) {
      notify(`Nothing was exported: ${/** @type {Error} */ (error).message}`);
    }
    setBusy(false);
  };
  return html`<button type="button" class="button" disabled=${busy} onClick=${begin}>${busy ? "Reading …" : "Export"}</button>`;
}

/** The directories that contain all these keys, the root first. @param {string[]} keys */
function directoriesOf(keys) {
  let deepest = keys[0]?.replace(/[^/]*$/, "") ?? "";
  while (!keys.every((key) => key.startsWith(deepest))) deepest = folderOf(deepest);
  const all = [deepest];
  while (all[0]) all.unshift(folderOf(all[0]));
  return all;
}

/**
 * Compares a file with the cluster. Its keys move from one of their directories to that of the page.
 * @param {string} prefix
 * @param {{ content?: string, source?: string }} edits
 */
async function plan(prefix, { content, source }) {
  if (content === undefined) return null;
  const exported = fromExport(content);
  const sources = directoriesOf(exported.map(({ key }) => key));
  // Unless the reader chooses, the file is taken as the export of a directory as deep as this one.
  const from = source ?? sources[Math.min(prefix.split("/").length, sources.length) - 1];
  // As on the command line, the last entry for a key counts.
  const wanted = new Map(exported.map((row) => [prefix + row.key.slice(from.length), row]));
  if (wanted.has("")) throw new Error(`The key ${from} would have no name.`);

  // One read of what the keys have in common is cheaper than one for each.
  const found = wanted.size ? (await below(directoriesOf([...wanted.keys()]).at(-1) ?? "", "recurse")).rows : [];
  const known = new Map(found.map((entry) => [entry.Key, entry]));
  /** @type {Row[]} */
  const all = [...wanted].map(([key, row]) => ({ ...row, key, old: known.get(key), index: known.get(key)?.ModifyIndex ?? 0 }));
  const due = all.filter(({ old, value, flags }) => !old || (old.Value ?? "") !== value || String(old.Flags) !== String(flags));
  return { sources, from, all, due };
}

/** Windows PowerShell saves redirected output as UTF-16 with a byte order mark. @param {File} file */
async function readText(file) {
  const data = new Uint8Array(await file.arrayBuffer());
  return new TextDecoder(data[0] === 0xff ? "utf-16le" : data[0] === 0xfe ? "utf-16be" : "utf-8").decode(data);
}

/** @param {{ prefix: string }} props */
export function Import({ prefix }) {
  const run = async (/** @type {Step} */ { write, state, report }) => {
    if (!state?.due.length) throw new Error("There is nothing to write.");
    await putAll(write, state.due, report);
  };
  return html`<${Action}
    name="keys-import"
    label="Import"
    title="Import keys${prefix && ` into ${prefix}`}"
    wide
    look=${(/** @type {any} */ edits) => plan(prefix, edits)}
    chosen=${(/** @type {any} */ { content, source }) => [content, source]}
    about=${(/** @type {any} */ state) => state?.all.map((/** @type {Row} */ { key, index }) => `${key}  (${index ? `index ${index}` : "new"})`).join("\n")}
    confirm=${(/** @type {Change} */ { state }) => (state?.due.length ? `Write ${count(state.due.length, "key")}` : "Write")}
    run=${run}
    done="Imported"
  >
    ${(/** @type {Change} */ change) => html`<${Plan} prefix=${prefix} change=${change} />`}
  <//>`;
}

/** @param {{ prefix: string, change: Change }} props */
function Plan({ prefix, change: { state, set } }) {
  const [fault, setFault] = useState("");
  const choose = (/** @type {{ currentTarget: HTMLInputElement }} */ { currentTarget: { files } }) => {
    setFault("");
    set({ content: undefined, source: undefined });
    if (files?.[0])
      readText(files[0]).then(
        (content) => set({ content }),
        (error) => setFault(error.message),
      );
  };
  /** @type {Row[]} */
  const due = state?.due ?? [];
  const added = due.filter(({ old }) => !old);
  const replaced = due.filter(({ old }) => old);
  return html`<label class="field">
      <span>File</span>
      <input type="file" accept=".json,application/json" onChange=${choose} />
      <small>In the format of <code>consul kv export</code>, as Export writes it. Keys that the file does not name stay.</small>
    </label>
    ${fault && html`<div class="problem" role="alert">${fault}</div>`}
    ${
      state &&
      html`<label class="field">
        <span>Directory of the file that becomes ${prefix || "the root"}</span>
        <select value=${state.from} onChange=${(/** @type {{ currentTarget: HTMLSelectElement }} */ event) => set({ source: event.currentTarget.value })}>
          ${state.sources.map((/** @type {string} */ source) => html`<option key=${source} value=${source}>${source || "its root"}</option>`)}
        </select>
      </label>
      <p role="status">${count(added.length, "key")} new, <strong>${count(replaced.length, "key")} replaced</strong>, ${state.all.length - due.length} equal.</p>
      <${Names} of=${added.map(({ key }) => key)} />
      <div>${replaced.map((row) => html`<${Replaced} key=${row.key} row=${row} />`)}</div>`
    }`;
}

/** @param {{ row: Row }} props */
function Replaced({ row: { key, value, flags, old } }) {
  const [isOpen, setOpen] = useState(false);
  const [before, after] = isOpen ? comparable(old?.Value ?? "", value) : [];
  return html`<details onToggle=${() => setOpen(true)}>
    <summary>Replaces <code>${key}</code>${String(old?.Flags) !== String(flags) && `, and its flags ${old?.Flags} by ${flags}`}</summary>
    ${isOpen && html`<${Diff} before=${before} after=${after} names=${["In the cluster", "In the file"]} />`}
  </details>`;
}
