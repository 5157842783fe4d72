// @ts-check
// One key: shown first, changed only after a button.

import { Refused, url } from "../../lib/api.js";
import { count } from "../../lib/format.js";
import { keyHistory } from "../../lib/history.js";
import { bytes, describe, escaped, folderOf, hex, keyPage, nameOf, page, path, put, readKey, text, utf8 } from "../../lib/kv.js";
import { useData } from "../../lib/live.js";
import { go, link, useQuery } from "../../lib/router.js";
import { FORMATS, guess } from "../../lib/syntax.js";
import { html, useMemo, useState } from "../../lib/ui.js";
import { hasUnsaved } from "../../lib/unsaved.js";
import { Action, Input } from "../../parts/action.js";
import { Icon } from "../../parts/icon.js";
import { Empty, Heading, Properties, Show } from "../../parts/page.js";
import { Versions } from "../../parts/versions.js";
import { Editor } from "./editor.js";
import { Tree } from "./tree.js";
import { Way } from "./way.js";

/** @typedef {import("../../lib/kv.js").Entry} Entry */
/** @typedef {import("../../lib/change.js").Change} Change */
/** @typedef {import("../../lib/change.js").Step} Step */

/** @param {{ name: string }} props */
export function Key({ name }) {
  const [edits, setEdits] = useQuery("edit");
  const data = useData(path(name), [["kv", name]]);
  const isAbsent = data.error instanceof Refused && data.error.status === 404;
  /** @type {Entry | undefined} */
  const entry = data.value?.[0];
  const isEditing = edits === "yes";
  const close = () => setEdits("");
  const content = () => {
    if (isEditing && (entry || isAbsent || hasUnsaved())) return html`<${Editor} name=${name} current=${entry ?? null} close=${close} />`;
    if (isAbsent) {
      return html`<${Empty} icon="key" title="This key does not exist">
        <p>It was deleted, or never written.</p>
        <p><button type="button" class="button" onClick=${() => setEdits("yes")}>Write a value</button></p>
      <//>`;
    }
    return html`<${Show} data=${data} what="the key">${() => entry && html`<${View} entry=${entry} />`}<//>`;
  };
  return html`<${Heading} title=${nameOf(name)} facts=${html`<${Way} name=${name} />`}>
      ${entry && !isEditing && html`<${Actions} entry=${entry} edit=${() => setEdits("yes")} />`}
    <//>
    <div class="with-tree"><${Tree} open=${name} /><div class="stack">
      ${content()}
      ${!isEditing && (entry || isAbsent) && html`<${Versions} title="History" subject=${{ name, path: keyHistory(name), topic: ["kv", name], source: path(name) }} />`}
    </div></div>`;
}

/** @param {{ entry: Entry, edit: () => void }} props */
function Actions({ entry: { Key }, edit }) {
  const look = async () => (await readKey(Key)) ?? Promise.reject(new Refused(404, ""));
  const duplicate = async (/** @type {Step} */ { write, state, draft: { key } }) => {
    await put(write, { key, value: state.Value ?? "", flags: state.Flags, index: 0 }).catch((error) => {
      throw error.status === 409 ? new Error(`${key} exists already.`) : error;
    });
    go(keyPage(key));
  };
  const remove = async (/** @type {Step} */ { write, state }) => {
    await write(`${path(Key)}?cas=${state.ModifyIndex}`, undefined, "DELETE");
    go(page(folderOf(Key)));
  };
  return html`<button type="button" class="button primary" onClick=${edit}>Edit</button>
    <${Action} name="key-copy" label="Copy" title="Copy this key" look=${look} about=${describe} fields=${() => ({ key: Key })} run=${duplicate} done="Copied">
      ${(/** @type {Change} */ change) => html`<${Input} change=${change} field="key" label="New key" required>Gets the same value and flags. An existing key is not replaced.<//>`}
    <//>
    <${Action} name="key-delete" label="Delete" title="Delete ${Key}" danger look=${look} about=${describe} run=${remove} done="Deleted ${Key}">
      ${(
        /** @type {Change} */ { state },
      ) => html`<p>This deletes the key <code>${Key}</code> with this value. It can be restored for as long as the history keeps its value.</p>
        <pre class="output listed" tabindex="0">${describe(state)}</pre>
        ${state.Session && html`<p>A session holds its lock; the lock goes with the key.</p>`}`}
    <//>`;
}

/** The longest shown part of a value. */
const SHOWN_MAX = 200_000;

/** @param {{ entry: Entry }} props */
function View({ entry }) {
  const content = useMemo(() => text(entry.Value) ?? (utf8(entry.Value) && escaped(entry.Value)), [entry.Value]);
  const size = useMemo(() => bytes(entry.Value).length, [entry.Value]);
  const format =
    content === null
      ? "Binary"
      : text(entry.Value) === null
        ? "Text with control characters, shown as \\xHH"
        : FORMATS[guess(entry.Key, content)];
  return html`<div class="stack">
    <section class="card" aria-label="Value">
      ${
        size === 0
          ? html`<p class="soft">The value is empty.</p>`
          : html`<pre class="output value" tabindex="0">${content === null ? hex(bytes(entry.Value)) : content.slice(0, SHOWN_MAX)}</pre>`
      }
      ${content !== null && content.length > SHOWN_MAX && html`<p class="note">Only the beginning is shown. An export has the whole value.</p>`}
    </section>
    <section class="card">
      <${Properties}
        of=${{
          Content: `${format}, ${count(size, "byte")}`,
          Flags: html`<${Flags} entry=${entry} />`,
          "Lock held by": entry.Session ? html`<${Holder} session=${entry.Session} />` : "No session",
          "Lock taken": count(entry.LockIndex, "time"),
          "Last change": `Index ${entry.ModifyIndex}`,
          Created: `Index ${entry.CreateIndex}`,
        }}
      />
    </section>
  </div>`;
}

/**
 * Flags beyond the precision of a number are read again without loss.
 * @param {{ entry: Entry }} props
 */
function Flags({ entry: { Key, Flags } }) {
  const [exact, setExact] = useState("");
  const isExact = Number.isSafeInteger(Flags);
  useMemo(() => {
    if (!isExact)
      readKey(Key).then(
        (entry) => entry && setExact(String(entry.Flags)),
        () => {},
      );
  }, [Key, Flags]);
  return html`${isExact ? String(Flags) : exact}`;
}

/** @param {{ session: string }} props */
function Holder({ session }) {
  const { value } = useData(url`/v1/session/info/${session}`, [["sessions"]]);
  const found = value?.[0];
  return html`<a href=${link`sessions/${session}`}><${Icon} name="lock" /> ${found?.Name || session}</a>${found && ` on ${found.Node}`}`;
}
