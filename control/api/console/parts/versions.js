// @ts-check
// The versions of a key or a config entry: who changed what and when, with rollback and purge.

import { find, get } from "../lib/api.js";
import { time } from "../lib/format.js";
import { authorOf } from "../lib/history.js";
import { comparable } from "../lib/kv.js";
import { useData } from "../lib/live.js";
import { link } from "../lib/router.js";
import { html, useState } from "../lib/ui.js";
import { Action, Dialog, Names } from "./action.js";
import { Diff } from "./diff.js";
import { Show } from "./page.js";

/** @typedef {import("../lib/history.js").Version} Version */
/** @typedef {import("../lib/change.js").Change} Change */
/** @typedef {import("../lib/change.js").Step} Step */
/**
 * @typedef {object} Subject what has versions
 * @property {string} name
 * @property {string} path of its history
 * @property {import("../lib/live.js").Topic} topic
 * @property {string} source the path at which it is read
 * @property {(value: string) => string} [format] prepares a value for a comparison by line
 */

/** When and by whom. @param {{ version: Version }} props */
export function Origin({ version }) {
  const { Time, AccessorID, Description } = version;
  return html`<span class="soft">
    ${Time ? time(Time) : "Time and author not recorded"}
    ${AccessorID ? html` by <a href=${link`acls/tokens/${AccessorID}`} title="Accessor ID ${AccessorID}">${authorOf(version)}</a>` : Description && ` by ${Description}`}
  </span>`;
}

/** Shows nothing if there are no versions. @param {{ title: string, subject: Subject }} props */
export function Versions({ title, subject }) {
  const data = useData(subject.path, [subject.topic]);
  /** @type {Version[]} */
  const versions = data.value ?? [];
  if (!versions.length && !data.error) return null;
  return html`<section class="card" aria-label=${title}>
    <div class="card-head"><h2>${title}</h2>${versions.length > 1 && html`<${Purge} subject=${subject} />`}</div>
    ${data.error && html`<p class="soft">The versions cannot be read: ${data.error.message}</p>`}
    <ul class="versions">
      ${versions.map(
        (version, at) => html`<li key=${version.Version}>
          <span>
            <strong>${version.Action === "delete" ? "Deleted" : `Version ${version.Version}`}</strong>
            ${version.Change && html` <span class="soft">· ${version.Change}</span>`} ${version.Current && html`<span class="tag">Current</span>`}
          </span>
          <${Origin} version=${version} />
          <div class="actions">
            ${version.Action === "set" && !version.Current && html`<${RollBack} subject=${subject} version=${version} current=${versions.find(({ Current }) => Current)} />`}
            ${version.Action === "set" && !version.Current && html`<${PurgeVersion} subject=${subject} version=${version.Version} />`}
            ${version.Creation && html`<${UndoCreation} subject=${subject} />`}
            <${Changes} subject=${subject} before=${versions[at + 1]} after=${version} />
          </div>
        </li>`,
      )}
    </ul>
  </section>`;
}

export const PURGED = "Current values stay, and so do snapshots that were saved earlier. It cannot be undone.";

/** @param {Version} version */
const line = ({ Action, Version, Change }) => `${Action === "delete" ? "Deletion" : "Version"} ${Version}${Change ? `: ${Change}` : ""}`;

/** The versions, and the index that this datacenter has for the newest. @param {Subject} subject */
const versionsOf = ({ source, path }) => ({
  async look() {
    // The index first: if a write comes between both reads, it is outdated, and the server refuses it.
    const { value } = await find(source);
    return { index: (value?.[0] ?? value)?.ModifyIndex ?? 0, versions: await get(path) };
  },
  about: (/** @type {any} */ { versions }) => versions.map(line).join("\n"),
});

/** @param {{ subject: Subject }} props */
function Purge({ subject }) {
  const run = async (/** @type {Step} */ { write, state }) => {
    const named = state.versions.slice(1).map((/** @type {Version} */ { Version }) => `version=${Version}`);
    if (named.length) await write(`${subject.path}?${named.join("&")}`, undefined, "DELETE");
  };
  return html`<${Action} name="history-purge" label="Purge" kind="small" danger title="Purge the history of ${subject.name}" ...${versionsOf(subject)} run=${run} done="The old versions are purged.">
    ${(
      /** @type {Change} */ { state },
    ) => html`<p>This removes all old versions of ${subject.name}, for example because one contains a secret. ${PURGED}</p>
      <${Names} of=${state.versions.slice(1).map(line)} />`}
  <//>`;
}

/** @param {{ subject: Subject, version: number }} props */
function PurgeVersion({ subject, version }) {
  const run = (/** @type {Step} */ { write }) => write(`${subject.path}?version=${version}`, undefined, "DELETE");
  return html`<${Action} name="version-erase" label="Erase" kind="small" danger title="Erase version ${version} of ${subject.name}" ...${versionsOf(subject)} run=${run} done="The version is purged.">
    <p>This purges only this version. ${PURGED}</p>
  <//>`;
}

/** @param {{ subject: Subject, before?: Version, after: Version }} props */
function Changes(props) {
  const [open, setOpen] = useState(false);
  return html`<button type="button" class="button small" onClick=${() => setOpen(true)}>Diff</button>
    ${
      open &&
      html`<${Dialog} title="Change of ${props.subject.name}" close=${() => setOpen(false)} wide>
      <div class="dialog-body"><${Origin} version=${props.after} /><${Comparison} ...${props} /></div>
      <div class="buttons"><button type="button" class="button" onClick=${() => setOpen(false)}>Close</button></div>
    <//>`
    }`;
}

/** @param {{ subject: Subject }} props */
function UndoCreation({ subject }) {
  const run = (/** @type {Step} */ { write, state }) => {
    if (!state.versions[0]?.Creation) throw new Error("It has several versions now. Roll back to one of them, or delete it.");
    return write(`${subject.path}?cas=${state.index}`);
  };
  return html`<${Action} name="creation-undo" label="Undo" kind="small" title="Undo the creation of ${subject.name}" ...${versionsOf(subject)} run=${run} done="It is deleted.">
    <p>This deletes ${subject.name}. The history keeps its value.</p>
  <//>`;
}

/** @param {{ subject: Subject, version: Version, current?: Version }} props */
function RollBack({ subject, version, current }) {
  const label = current ? "Roll back" : "Restore";
  const run = (/** @type {Step} */ { write, state }) => write(`${subject.path}?version=${version.Version}&cas=${state.index}`);
  return html`<${Action} name="roll-back" label=${label} kind="small" wide title="${label} ${subject.name}" ...${versionsOf(subject)} run=${run} done="Version ${version.Version} is restored.">
    ${(/** @type {Change} */ { state }) => html`<p>This writes the value of version ${version.Version} as a new version.</p>
      <${Comparison} subject=${subject} before=${state.versions.find((/** @type {Version} */ { Current }) => Current)} after=${version} />`}
  <//>`;
}

/** @param {{ subject: Subject, before?: Version, after: Version }} props */
function Comparison({ subject: { path, format = (value) => value }, before, after }) {
  const [old, now] = [before, after].map((version) => useData(version ? `${path}?version=${version.Version}` : null, []));
  const [left, right] = comparable(old.value?.Value ?? "", now.value?.Value ?? "").map((value) => value && format(value));
  const names = [before, after].map((version) =>
    version?.Action === "set" ? `Version ${version.Version}${version.Current ? ", current" : ""}` : "No value",
  );
  return html`<${Show} data=${before && !old.value ? old : now} what="this version">
    ${() => html`<${Diff} before=${left} after=${right} names=${names} />
      ${before?.Action === after.Action && before.Flags !== after.Flags && html`<p>The flags change from ${before.Flags} to ${after.Flags}.</p>`}`}
  <//>`;
}
