// @ts-check
// The routing rules of a service in words, with an editor for each kind.

import { url } from "../../lib/api.js";
import { useData } from "../../lib/live.js";
import { link } from "../../lib/router.js";
import { html } from "../../lib/ui.js";
import { Show } from "../../parts/page.js";
import { entryOf, useEntry } from "./entries.js";
import { EditRule } from "./rule-editor.js";
import { conditionOf, effectsOf, resolverRules, shares, targetName, targetOf } from "./rules.js";
import { Shares } from "./shares.js";

/** @typedef {import("./rules.js").ConfigEntry} ConfigEntry */

/** @param {{ name: string, instances: import("./service.js").Entry[] }} props */
export function Routing({ name, instances }) {
  const router = useEntry("service-router", name);
  const splitter = useEntry("service-splitter", name);
  const resolver = useEntry("service-resolver", name);
  const defaults = useEntry("service-defaults", name);
  const global = useEntry("proxy-defaults", "global");
  const all = {
    "service-router": router.entry,
    "service-splitter": splitter.entry,
    "service-resolver": resolver.entry,
    "service-defaults": defaults.entry,
  };
  const missing = [router, splitter, resolver, defaults, global].find(({ data }) => !data.value);
  if (missing) return html`<${Show} data=${missing.data} what="the rules" />`;
  const protocolOf = (/** @type {string} */ service) =>
    entryOf(defaults.data.value, service)?.Protocol || global.entry?.Config?.protocol || "tcp";
  const edit = (/** @type {keyof typeof all} */ kind) =>
    html`<${EditRule} label=${all[kind] ? "Edit" : "Add"} kind=${kind} name=${name} instances=${instances} />`;

  return html`<div class="stack routing">
    <p class="soft">
      The SDK and the sidecar follow these rules at once.${" "}
      ${!router.entry && !splitter.entry && !resolver.entry && "None is stored for this service. "}
      <a href=${link`balance/${name}`}>Try a call</a>
    </p>
    <section class="card">
      <div class="card-head"><h2>1. Routes</h2>${edit("service-router")}</div>
      ${
        router.entry?.Routes?.length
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
          : html`<p class="soft">All calls continue below, whatever their path or headers.</p>`
      }
    </section>
    <section class="card">
      <div class="card-head"><h2>2. Split</h2>${edit("service-splitter")}</div>
      <${Split} name=${name} />
    </section>
    <section class="card">
      <div class="card-head"><h2>3. Instances</h2>${edit("service-resolver")}</div>
      ${
        resolver.entry
          ? html`${resolverRules(resolver.entry).map((line) => html`<p key=${line} class="text">${line}</p>`)}
            ${Object.keys(resolver.entry.Subsets ?? {}).length > 0 && html`<${Subsets} resolver=${resolver.entry} />`}`
          : html`<p class="soft">Calls go to any usable instance.</p>`
      }
    </section>
    <section class="card">
      <div class="card-head"><h2>Defaults</h2>${edit("service-defaults")}</div>
      <p>The protocol is <strong>${protocolOf(name)}</strong>${!defaults.entry?.Protocol && ", the default of the cluster"}.</p>
    </section>
  </div>`;
}

/** The shares that callers follow: the stored ones, divided between the versions during a release. @param {{ name: string }} props */
function Split({ name }) {
  const lists = ["service-splitter", "service-resolver"].map((kind) =>
    useData(url`/v1/config/${kind}?stale&with-releases`, [
      ["config", kind],
      ["service", name],
    ]),
  );
  const [splitter, resolver] = lists.map(({ value }) => entryOf(value, name));
  const all = shares(name, splitter, resolver);
  return html`<${Show} data=${lists.find(({ value }) => !value) ?? lists[0]} what="the split">
    ${() => html`<${Shares} name=${name} shares=${all} resolver=${resolver} />
      ${all.some(({ subset }) => subset.endsWith("release-new")) && html`<p class="note">The release divides the calls between the old and the new version. Its share is not stored in these rules.</p>`}`}
  <//>`;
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
