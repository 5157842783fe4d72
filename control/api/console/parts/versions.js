// @ts-check
// The versions of a key or a config entry: who changed what and when, with rollback and purge.

import { write } from "../lib/api.js";
import { time } from "../lib/format.js";
import { authorOf } from "../lib/history.js";
import { bytes, hex, text } from "../lib/kv.js";
import { useData } from "../lib/live.js";
import { link } from "../lib/router.js";
import { html, useState } from "../lib/ui.js";
import { Action, Dialog } from "./action.js";
import { Diff } from "./diff.js";
import { Show } from "./page.js";

/** @typedef {import("../lib/history.js").Version} Version */
/**
 * @typedef {object} Subject what has versions
 * @property {string} name
 * @property {string} path of its history
 * @property {import("../lib/live.js").Topic} topic
 * @property {number} index its ModifyIndex; 0 if it does not exist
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
    <div class="card-head"><h2>${title}</h2>${versions.some(({ Current }) => !Current) && html`<${Purge} name=${subject.name} path=${subject.path} />`}</div>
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

/** @param {{ name: string, path: string }} props */
export function Purge({ name, path }) {
  return html`<${Action} label="Purge" kind="small" danger title="Purge the history of ${name}" run=${() => write(path, undefined, "DELETE")} done="The old versions are purged.">
    <p>This removes all old versions of ${name}, for example because one contains a secret. Current values stay, and so do snapshots that were saved earlier. It cannot be undone.</p>
  <//>`;
}

/** @param {{ subject: Subject, version: number }} props */
function PurgeVersion({ subject, version }) {
  const run = () => write(`${subject.path}?version=${version}`, undefined, "DELETE");
  return html`<${Action} label="Erase" kind="small" danger title="Erase version ${version} of ${subject.name}" run=${run} done="The version is purged.">
    <p>This purges only this version. Snapshots that were saved earlier keep it. It cannot be undone.</p>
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
function UndoCreation({ subject: { name, path, index } }) {
  return html`<${Action} label="Undo" kind="small" title="Undo the creation of ${name}" run=${() => write(`${path}?cas=${index}`)} done="It is deleted.">
    <p>This deletes ${name}. The history keeps its value.</p>
  <//>`;
}

/** Replaces only the value that was current when the dialog opened. @param {{ subject: Subject, version: Version, current?: Version }} props */
function RollBack({ subject, version, current }) {
  const [index, setIndex] = useState(0);
  const label = current ? "Roll back" : "Restore";
  const run = () => write(`${subject.path}?version=${version.Version}&cas=${index}`);
  return html`<${Action} label=${label} kind="small" wide title="${label} ${subject.name}" reset=${() => setIndex(subject.index)} run=${run} done="Version ${version.Version} is restored.">
    <p>This writes the value of version ${version.Version} as a new version.</p>
    <${Comparison} subject=${subject} before=${current} after=${version} />
  <//>`;
}

/** @param {{ subject: Subject, before?: Version, after: Version }} props */
function Comparison({ subject: { path, format = (value) => value }, before, after }) {
  const [old, now] = [before, after].map((version) => useData(version ? `${path}?version=${version.Version}` : null, []));
  const content = (/** @type {Version | undefined} */ version) =>
    version?.Value ? format(text(version.Value) ?? hex(bytes(version.Value), Infinity)) : "";
  const names = [before, after].map((version) =>
    version?.Action === "set" ? `Version ${version.Version}${version.Current ? ", current" : ""}` : "No value",
  );
  return html`<${Show} data=${before && !old.value ? old : now} what="this version">
    ${() => html`<${Diff} before=${content(old.value)} after=${content(now.value)} names=${names} />
      ${before?.Action === after.Action && before.Flags !== after.Flags && html`<p>The flags differ.</p>`}`}
  <//>`;
}
