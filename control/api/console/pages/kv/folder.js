// @ts-check
// The keys of a directory, the tree beside them, and a search below it.

import { Refused } from "../../lib/api.js";
import { byName, count } from "../../lib/format.js";
import { below, folderOf, keyPage, nameOf, page, path, utf8 } from "../../lib/kv.js";
import { useData } from "../../lib/live.js";
import { go, useQuery } from "../../lib/router.js";
import { html, useEffect, useMemo, useState } from "../../lib/ui.js";
import { Action, Dialog, Names } from "../../parts/action.js";
import { Icon } from "../../parts/icon.js";
import { Code, Empty, Filter, Heading, IfReadable, Show } from "../../parts/page.js";
import { Table } from "../../parts/table.js";
import { Deleted } from "./deleted.js";
import { Export, Import } from "./transfer.js";
import { Tree } from "./tree.js";
import { Way } from "./way.js";

/** @typedef {import("../../lib/change.js").Change} Change */
/** @typedef {import("../../lib/change.js").Step} Step */

/** @param {{ prefix: string }} props */
export function Folder({ prefix }) {
  const [search, setSearch] = useQuery("q");
  return html`<${Heading} title=${prefix ? nameOf(prefix) : "Keys"} facts=${prefix && html`<${Way} name=${prefix} />`}>
      <${NewKey} prefix=${prefix} />
      <${Import} prefix=${prefix} />
      <${Export} prefix=${prefix} />
      ${prefix && html`<${DeleteFolder} prefix=${prefix} />`}
    <//>
    <div class="with-tree">
      <${Tree} open=${prefix} />
      <div>
        <div class="tools">
          <${Filter} value=${search} change=${setSearch} hint="Name, or value:text" label=${`Search below ${prefix || "all directories"}`} />
        </div>
        ${search ? html`<${Found} prefix=${prefix} search=${search} />` : html`<${List} prefix=${prefix} /><${Deleted} prefix=${prefix} />`}
      </div>
    </div>`;
}

const ORDER = (/** @type {string} */ a, /** @type {string} */ b) => Number(b.endsWith("/")) - Number(a.endsWith("/")) || byName(a, b);

/** @param {{ prefix: string }} props */
function List({ prefix }) {
  const data = useData(`${path(prefix)}?keys&separator=/`, [["kv", prefix]]);
  const isEmpty = data.error instanceof Refused && data.error.status === 404;
  const keys = useMemo(() => [...(data.value ?? [])].sort(ORDER), [data.value]);
  const show = (/** @type {string} */ key) =>
    key === prefix ? `${key} (a key with the name of this directory)` : key.slice(prefix.length);
  if (isEmpty || (data.value && !keys.length)) return html`<${NoKeys} prefix=${prefix} />`;
  return html`<${Show} data=${data} what="the keys">${() => html`<${KeyTable} keys=${keys} label=${`Keys in ${prefix || "the root"}`} show=${show} isFolder=${(/** @type {string} */ key) => key.endsWith("/") && key !== prefix} />`}<//>`;
}

/** @param {{ keys: string[], label: string, show: (key: string) => string, isFolder?: (key: string) => boolean }} props */
function KeyTable({ keys, label, show, isFolder }) {
  const columns = [
    {
      key: "name",
      label: "Name",
      kind: /** @type {const} */ ("fill"),
      cell: (/** @type {string} */ key) => html`<${Icon} name=${isFolder?.(key) ? "keys" : "key"} /> ${show(key)}`,
      order: ORDER,
    },
  ];
  return html`<${Table} label=${label} rows=${keys} columns=${columns} rowKey=${(/** @type {string} */ key) => key} href=${(/** @type {string} */ key) => (isFolder?.(key) ? page(key) : keyPage(key))} />`;
}

/** @param {{ prefix: string }} props */
function NoKeys({ prefix }) {
  const example = `${prefix}message`;
  return html`<${IfReadable} what="keys" needs=${["key"]}><${Empty} icon="keys" title=${prefix ? "This directory has no keys" : "There are no keys yet"}>
    <p>Keys hold settings and locks that all nodes of the cluster see.</p>
    <${Code} label="Command line" text=${`callboard kv put '${example.replaceAll("'", "'\\''")}' hello`} />
  <//><//>`;
}

/** The most keys whose values are searched. */
const VALUES_MAX = 2000;
/** The most hits that are listed. */
const FOUND_MAX = 5000;

/**
 * @param {string} prefix
 * @param {string} search
 */
async function find(prefix, search) {
  const names = /** @type {string[]} */ ((await below(prefix, "keys")).rows);
  const wanted = search.toLowerCase().match(/^value:\s*(.*)$/s)?.[1];
  if (wanted === undefined) {
    const found = names.filter((name) => name.slice(prefix.length).toLowerCase().includes(search.toLowerCase()));
    return { found: found.slice(0, FOUND_MAX), of: names.length, more: found.length > FOUND_MAX, refused: false };
  }
  if (names.length > VALUES_MAX) return { found: [], of: names.length, more: false, refused: true };
  const entries = wanted ? (await below(prefix, "recurse")).rows : [];
  const found = entries.filter(({ Value }) => utf8(Value)?.toLowerCase().includes(wanted)).map(({ Key }) => Key);
  return { found, of: names.length, more: false, refused: false };
}

/** @param {{ prefix: string, search: string }} props */
function Found({ prefix, search }) {
  const [result, setResult] = useState(/** @type {Awaited<ReturnType<typeof find>> | null} */ (null));
  const [problem, setProblem] = useState("");
  useEffect(() => {
    let current = true;
    const timer = setTimeout(() => {
      find(prefix, search).then(
        (found) => {
          if (!current) return;
          setResult(found);
          setProblem("");
        },
        (error) => current && setProblem(error.message),
      );
    }, 200);
    return () => {
      current = false;
      clearTimeout(timer);
    };
  }, [prefix, search]);
  if (problem) return html`<${Empty} icon="warning" title="The search failed">${problem}<//>`;
  if (!result) return html`<div class="loading" aria-busy="true">Searching …</div>`;
  if (result.refused) {
    return html`<${Empty} icon="search" title="Too many values to search">
      This directory has ${count(result.of, "key")}. Values are searched in directories with at most ${VALUES_MAX.toLocaleString("en")}.
    <//>`;
  }
  if (!result.found.length)
    return html`<${IfReadable} what="keys" needs=${["key"]}><${Empty} icon="search" title="Nothing found">None of ${count(result.of, "key")} fits.<//><//>`;
  return html`<p class="soft" role="status">${count(result.found.length, "key")} of ${result.of.toLocaleString("en")}${result.more ? ", and more" : ""}</p>
    <${KeyTable} keys=${result.found} label="Found keys" show=${(/** @type {string} */ key) => key.slice(prefix.length) || key} />`;
}

/** @param {{ prefix: string }} props */
function NewKey({ prefix }) {
  const [open, setOpen] = useState(false);
  const [name, setName] = useState("");
  const key = prefix + name;
  const create = (/** @type {Event} */ event) => {
    event.preventDefault();
    if (!name) return;
    setOpen(false);
    go(page(key) + (key.endsWith("/") ? "" : "?edit=yes"));
  };
  return html`<button type="button" class="button primary" onClick=${() => setOpen(true)}><${Icon} name="add" />New key</button>
    ${
      open &&
      html`<${Dialog} title="New key" close=${() => setOpen(false)}>
      <form onSubmit=${create}>
        <div class="dialog-body">
          <label class="field">
            <span>Name${prefix && ` in ${prefix}`}</span>
            <input value=${name} autocomplete="off" spellcheck=${false} onInput=${(/** @type {{ currentTarget: HTMLInputElement }} */ event) => setName(event.currentTarget.value)} />
            <small>A slash separates directories, which exist as long as they have keys. Nothing is written before you save a value.</small>
          </label>
        </div>
        <div class="buttons">
          <button type="button" class="button" onClick=${() => setOpen(false)}>Cancel</button>
          <button type="submit" class="button primary" disabled=${!name}>Write a value</button>
        </div>
      </form>
    <//>`
    }`;
}

/** @param {{ prefix: string }} props */
function DeleteFolder({ prefix }) {
  const about = (/** @type {any} */ { rows }) =>
    rows.map((/** @type {any} */ { Key, ModifyIndex }) => `${Key}  (index ${ModifyIndex})`).join("\n");
  const remove = async (/** @type {Step} */ { write, state }) => {
    await write(`${path(prefix)}?recurse&if-unchanged=${state.index}`, undefined, "DELETE");
    go(page(folderOf(prefix)));
  };
  const confirm = (/** @type {Change} */ { state }) => `Delete ${count(state.rows.length, "key")}`;
  return html`<${Action} name="directory-delete" label="Delete" title="Delete the directory ${prefix}" confirm=${confirm} danger look=${() => below(prefix, "recurse")} about=${about} run=${remove} done="Deleted ${prefix}">
    ${(/** @type {Change} */ { state: { rows } }) => html`<p>
        This deletes <strong>${count(rows.length, "key")}</strong>: all that begin with <code>${prefix}</code>. They can be restored as far as the history has room for them; an export keeps a copy of all.
      </p>
      <${Names} of=${rows.map((/** @type {any} */ { Key }) => Key)} />`}
  <//>`;
}
