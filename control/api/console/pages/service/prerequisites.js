// @ts-check
// What a rule needs before the server accepts it: one HTTP protocol for all its services, and the subsets that it names.

import { html } from "../../lib/ui.js";
import { entryOf } from "./entries.js";
import { Field, HTTP_PROTOCOLS, Protocol } from "./rule-forms.js";
import { targetOf } from "./rules.js";
import { proposeFilter } from "./subsets.js";

/** @typedef {import("./rules.js").ConfigEntry} ConfigEntry */
/**
 * @typedef {object} Context
 * @property {string} name the service
 * @property {Record<string, ConfigEntry | null>} all its entries by kind
 * @property {ConfigEntry[]} defaults those of all services
 * @property {(service: string) => string} protocolOf
 * @property {import("./service.js").Entry[]} instances
 */

/**
 * The entries to write before a rule, and the fields that show and adjust them.
 * @param {ConfigEntry | null} rule
 * @param {Context} context
 * @param {Pick<import("../../lib/change.js").Change, "draft"> & { set?: (values: object) => void }} change
 */
export function prerequisites(rule, { name, all, defaults, protocolOf, instances }, { draft, set }) {
  const chosen = draft.protocol;
  /** @type {import("./rules.js").Target[]} */
  const routed = [...(rule?.Splits ?? []), ...(rule?.Routes ?? []).map((/** @type {any} */ { Destination }) => Destination)].map(targetOf);
  const targets = [...routed, ...[rule?.Redirect, ...Object.values(rule?.Failover ?? {})].map(targetOf)];

  const services = [...new Set([name, ...targets.map(({ service }) => String(service || name))])];
  const given = services.map(protocolOf).find((protocol) => HTTP_PROTOCOLS.includes(protocol));
  const protocol = given ?? (chosen || "http");
  const lacking = given || routed.length ? services.filter((service) => !HTTP_PROTOCOLS.includes(protocolOf(service))) : [];
  /** @type {ConfigEntry[]} */
  const entries = lacking.map((Name) => ({ Kind: "service-defaults", Name, ...entryOf(defaults, Name), Protocol: protocol }));

  let resolver = all["service-resolver"];
  const named = routed.filter(({ service, subset }) => subset && (service || name) === name).map(({ subset }) => String(subset));
  const subsets = [...new Set(named)].filter((subset) => !Object.hasOwn(resolver?.Subsets ?? {}, subset));
  const filterOf = (/** @type {string} */ subset) => draft[`filter of ${subset}`] ?? proposeFilter(subset, instances);
  if (subsets.length) {
    const added = Object.fromEntries(subsets.filter(filterOf).map((subset) => [subset, { Filter: filterOf(subset) }]));
    resolver = { Kind: "service-resolver", Name: name, ...resolver, Subsets: { ...resolver?.Subsets, ...added } };
    // First, because the server may refuse a filter, and unused subsets change no call.
    entries.unshift(resolver);
  }

  const fields = html`<section class="preview">
    <h3>Saved with this rule</h3>
    <div class="form-row">
      ${subsets.map(
        (subset) => html`<div key=${subset} class="grow">
          <${Field} label="Instances of ${subset}" required hint="Service.Meta.version == v2" value=${filterOf(subset)} change=${(/** @type {string} */ text) => set?.({ [`filter of ${subset}`]: text })} />
        </div>`,
      )}
      ${lacking.length > 0 && !given && html`<${Protocol} value=${protocol} choices=${HTTP_PROTOCOLS} change=${(/** @type {string} */ protocol) => set?.({ protocol })} />`}
    </div>
    ${lacking.length > 0 && html`<p class="soft">The protocol of ${lacking.join(" and ")} changes from tcp to ${protocol}, which this rule needs. Do not save it for a service that speaks plain TCP.</p>`}
  </section>`;
  return { entries, resolver, fields: entries.length > 0 && fields };
}
