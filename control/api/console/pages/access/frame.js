// @ts-check
// What the pages of access control share: the links between them, and what they show without access control.

import { Refused } from "../../lib/api.js";
import { link } from "../../lib/router.js";
import { html } from "../../lib/ui.js";
import { Diff } from "../../parts/diff.js";
import { Code, Empty, Show } from "../../parts/page.js";

/** @typedef {{ ID: string, Name: string }} Link */
/** @typedef {{ ServiceName: string, Datacenters?: string[] }} ServiceIdentity */
/** @typedef {{ NodeName: string, Datacenter: string }} NodeIdentity */
/** @typedef {{ TemplateName: string, TemplateVariables?: { name?: string } }} Templated */

/**
 * The rights of a token or a role.
 * @typedef {{
 *   Policies?: Link[], Roles?: Link[], ServiceIdentities?: ServiceIdentity[], NodeIdentities?: NodeIdentity[], TemplatedPolicies?: Templated[]
 * }} Grants
 */

/** @type {Record<string, string>} */
const PAGES = { tokens: "Tokens", policies: "Policies", roles: "Roles" };

/** @param {{ here: string }} props */
export function Pages({ here }) {
  return html`<div role="navigation" class="tabs" aria-label="Access control">
    ${Object.entries(PAGES).map(([path, label]) => html`<a key=${path} href=${link([`acls/${path}`])} aria-current=${path === here ? "page" : undefined}>${label}</a>`)}
  </div>`;
}

/**
 * As `Show`, with an explanation if access control is off.
 * @param {{ data: import("../../lib/live.js").Data, what: string, children: (value: any) => any }} props
 */
export function Guarded({ data, what, children }) {
  if (data.error instanceof Refused && data.error.message.includes("ACL support disabled")) {
    return html`<${Empty} icon="access" title="Access control is off">
      <p>Everyone who reaches the cluster may read and change everything. Set this on all servers to begin:</p>
      <${Code} label="Configuration file" text=${'acl {\n  enabled = true\n  default_policy = "deny"\n}'} />
      <${Code} label="Then create the first token" text="callboard acl bootstrap" />
    <//>`;
  }
  return html`<${Show} data=${data} what=${what}>${children}<//>`;
}

/**
 * The rights of a token or a role in a few words, each with a link.
 * @param {{ of: Grants }} props
 */
export function Summary({ of }) {
  const all = [
    ...(of.Policies ?? []).map(({ ID, Name }) => html`<a key=${ID} class="tag" href=${link`acls/policies/${ID}`}>${Name}</a>`),
    ...(of.Roles ?? []).map(({ ID, Name }) => html`<a key=${ID} class="tag" href=${link`acls/roles/${ID}`}>Role ${Name}</a>`),
    ...(of.ServiceIdentities ?? []).map(
      ({ ServiceName }) => html`<span key=${`s ${ServiceName}`} class="tag">Service ${ServiceName}</span>`,
    ),
    ...(of.NodeIdentities ?? []).map(({ NodeName }) => html`<span key=${`n ${NodeName}`} class="tag">Node ${NodeName}</span>`),
    ...(of.TemplatedPolicies ?? []).map(
      ({ TemplateName, TemplateVariables }, at) => html`<span key=${at} class="tag">${TemplateName} ${TemplateVariables?.name}</span>`,
    ),
  ];
  return all.length ? html`${all}` : html`<span class="soft">None</span>`;
}

/**
 * A token or a role as lines to compare.
 * @param {Grants & { Name?: string, Description?: string }} holder
 */
export function describe({ Name, Description, Policies, Roles, ServiceIdentities, NodeIdentities, TemplatedPolicies }) {
  const lines = [
    Name && `Name: ${Name}`,
    `Description: ${Description}`,
    Policies?.map((one) => `Policy ${one.Name}`),
    Roles?.map((one) => `Role ${one.Name}`),
    ServiceIdentities?.map((one) => `Service ${one.ServiceName} ${one.Datacenters ?? ""}`),
    NodeIdentities?.map((one) => `Node ${one.NodeName} ${one.Datacenter}`),
    TemplatedPolicies?.map((one) => `${one.TemplateName} ${one.TemplateVariables?.name ?? ""}`),
  ];
  return lines.flat().filter(Boolean).join("\n");
}

/** What an edit of a token or a role changes. @param {{ change: import("../../lib/change.js").Change }} props */
export const Edited = ({ change: { state, draft, isEdited } }) =>
  state && isEdited && html`<${Diff} before=${describe(state)} after=${describe(draft)} names=${["In effect", "To be saved"]} />`;

/** Names the tokens of a list. @param {{ Description: string, AccessorID: string }[]} tokens */
export const tokenNames = (tokens) => tokens.map(({ Description, AccessorID }) => `Token ${Description || AccessorID}`);
