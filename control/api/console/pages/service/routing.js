// @ts-check
// The routing rules of a service in words, with an editor for each kind.

import { url } from "../../lib/api.js";
import { useData } from "../../lib/live.js";
import { link } from "../../lib/router.js";
import { html, useState } from "../../lib/ui.js";
import { EditButton, RuleEditor } from "./rule-editor.js";
import { conditionOf, effectsOf, resolverRules, shares, targetName, targetOf } from "./rules.js";
import { Shares } from "./shares.js";

/** @typedef {import("./rules.js").ConfigEntry} ConfigEntry */

/**
 * The entry of a kind. The list of a kind is read, because a missing entry is not an error there.
 * @param {string} kind
 * @param {string} name
 * @returns {{ data: import("../../lib/live.js").Data, entry: ConfigEntry | null }}
 */
function useEntry(kind, name) {
  const data = useData(url`/v1/config/${kind}?stale`, [["config", kind]]);
  const same = (/** @type {ConfigEntry} */ { Name }) => Name.toLowerCase() === name.toLowerCase();
  return { data, entry: data.value?.find(same) ?? null };
}

/** @param {{ name: string }} props */
export function Routing({ name }) {
  const router = useEntry("service-router", name);
  const splitter = useEntry("service-splitter", name);
  const resolver = useEntry("service-resolver", name);
  const [edited, setEdited] = useState(/** @type {string | null} */ (null));
  const all = { "service-router": router.entry, "service-splitter": splitter.entry, "service-resolver": resolver.entry };
  if (!router.data.value || !splitter.data.value || !resolver.data.value) return html`<div class="loading" aria-busy="true">Reading the rules …</div>`;
  const edit = (/** @type {keyof typeof all} */ kind) => html`<${EditButton} exists=${all[kind] !== null} open=${() => setEdited(kind)} />`;

  return html`<div class="stack routing">
    <p class="soft">
      The SDK and the sidecar follow these rules at once.${" "}
      ${!router.entry && !splitter.entry && !resolver.entry && "There are none, so callers balance over all usable instances. "}
      <a href=${link`balance/${name}`}>Try a call</a>
    </p>
    <section class="card">
      <div class="card-head"><h2>1. Routes</h2>${edit("service-router")}</div>
      ${router.entry?.Routes?.length
        ? html`<ol class="rules">
            ${router.entry.Routes.map((/** @type {any} */ route, /** @type {number} */ at) => {
              const effects = effectsOf(route);
              return html`<li key=${at}>
                <span class="text">${conditionOf(route)}</span> → <strong>${targetName(targetOf(route.Destination), name)}</strong>
                ${effects.length > 0 && html`<div class="soft text">${effects.join("; ")}</div>`}
              </li>`;
            })}
            <li>All other calls → <strong>the split below</strong></li>
          </ol>`
        : html`<p class="soft">All calls continue below, whatever their path or headers.</p>`}
    </section>
    <section class="card">
      <div class="card-head"><h2>2. Split</h2>${edit("service-splitter")}</div>
      <${Shares} name=${name} shares=${shares(name, splitter.entry, resolver.entry)} resolver=${resolver.entry} />
    </section>
    <section class="card">
      <div class="card-head"><h2>3. Instances</h2>${edit("service-resolver")}</div>
      ${resolver.entry
        ? html`${resolverRules(resolver.entry).map((line) => html`<p key=${line} class="text">${line}</p>`)}
            ${Object.keys(resolver.entry.Subsets ?? {}).length > 0 && html`<${Subsets} resolver=${resolver.entry} />`}`
        : html`<p class="soft">Calls go to any usable instance.</p>`}
    </section>
    ${edited && html`<${RuleEditor} kind=${edited} name=${name} all=${all} close=${() => setEdited(null)} />`}
  </div>`;
}

/** @param {{ resolver: ConfigEntry }} props */
function Subsets({ resolver }) {
  return html`<div class="scroll"><table class="plain">
    <thead><tr><th scope="col">Subset</th><th scope="col">Instances where</th></tr></thead>
    <tbody>
      ${Object.entries(resolver.Subsets).map(
        ([subset, { Filter, OnlyPassing }]) =>
          html`<tr key=${subset}>
            <th scope="row"><a href="${link`services/${resolver.Name}/instances`}?filter=${encodeURIComponent(asFilter(Filter))}">${subset}</a></th>
            <td><code>${Filter || "all"}</code>${OnlyPassing && ", only passing"}</td>
          </tr>`,
      )}
    </tbody>
  </table></div>`;
}

/** A plain comparison of metadata, as the filter of the list of instances. @param {string} [filter] */
function asFilter(filter = "") {
  const found = /^Service\.Meta\.(\w+) == "?([\w.-]+)"?$/.exec(filter);
  return found ? `meta.${found[1]}=${found[2]}` : "";
}
