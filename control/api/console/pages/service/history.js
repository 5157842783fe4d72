// @ts-check
// The versions of the config entries of a service.

import { url } from "../../lib/api.js";
import { configHistory } from "../../lib/history.js";
import { html } from "../../lib/ui.js";
import { Versions } from "../../parts/versions.js";
import { useEntry, withoutIndexes } from "./entries.js";
import { ENTRY_TITLES } from "./rules.js";

/** @param {string} value */
const format = (value) => JSON.stringify(withoutIndexes(JSON.parse(value)), null, 2);

/** @param {{ name: string }} props */
export function History({ name }) {
  return html`<div class="stack">
    <p class="soft">Each change of the routing rules, defaults and intentions of ${name} appears here, and can be rolled back.</p>
    ${Object.keys(ENTRY_TITLES).map((kind) => html`<${EntryVersions} key=${kind} kind=${kind} name=${name} />`)}
  </div>`;
}

/** @param {{ kind: string, name: string }} props */
function EntryVersions({ kind, name }) {
  const { data } = useEntry(kind, name);
  const subject = {
    name: `${kind}/${name}`,
    path: configHistory(kind, name),
    topic: ["config", kind],
    source: url`/v1/config/${kind}/${name}`,
    format,
  };
  return (data.value || data.error) && html`<${Versions} title=${ENTRY_TITLES[kind]} subject=${subject} />`;
}
