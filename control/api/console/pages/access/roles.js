// @ts-check
// Roles: rights that several tokens share.

import { get, url } from "../../lib/api.js";
import { byName, count } from "../../lib/format.js";
import { self, useData } from "../../lib/live.js";
import { link, useQuery } from "../../lib/router.js";
import { html } from "../../lib/ui.js";
import { Action, Input, Names } from "../../parts/action.js";
import { Empty, Filter, Heading } from "../../parts/page.js";
import { describe, Edited, Guarded, Pages, Summary, tokenNames } from "./frame.js";
import { GrantFields } from "./grants.js";

/** @typedef {import("./frame.js").Grants & { ID: string, Name: string, Description: string, ModifyIndex?: number }} Role */
/** @typedef {import("../../lib/change.js").Change} Change */
/** @typedef {import("../../lib/change.js").Step} Step */

/** @param {{ params: Record<string, string> }} props a role in the path stands alone */
export default function Roles({ params: { id } }) {
  const data = useData("/v1/acl/roles", [["acl"]]);
  const [search, setSearch] = useQuery("q");
  return html`<${Heading} title="Access control" up=${id ? { label: "All roles", href: link`acls/roles` } : undefined}>
      ${data.value && html`<${Write} role=${{ ID: "", Name: "", Description: "" }} label="New role" kind="primary" />`}
    <//>
    <${Pages} here="roles" />
    <${Guarded} data=${data} what="the roles">
      ${(/** @type {Role[]} */ roles) => {
        if (!roles.length)
          return html`<${Empty} icon="access" title="There are no roles">A role gives the same rights to several tokens.<//>`;
        const fits = (/** @type {Role} */ { ID, Name, Description }) =>
          id ? ID === id : `${Name} ${Description}`.toLowerCase().includes(search.toLowerCase());
        const shown = roles.filter(fits).sort((a, b) => byName(a.Name, b.Name));
        if (id && !shown.length) return html`<${Empty} icon="access" title="This role does not exist" />`;
        return html`${
          !id &&
          html`<div class="tools">
            <${Filter} value=${search} change=${setSearch} hint="Name or description" label="Filter the roles" />
            <span class="soft">${count(shown.length, "role")}</span>
          </div>`
        }
          <section class="card scroll">
            <table class="plain">
              <thead><tr><th scope="col">Role</th><th scope="col">Description</th><th scope="col">Rights</th><th scope="col"><span class="hidden">Actions</span></th></tr></thead>
              <tbody>
                ${shown.map(
                  (role) => html`<tr key=${role.ID}>
                    <th scope="row">${role.Name}</th><td class="text">${role.Description}</td><td><${Summary} of=${role} /></td>
                    <td><div class="actions"><${Write} role=${role} label="Edit" kind="small" /><${Remove} role=${role} /></div></td>
                  </tr>`,
                )}
              </tbody>
            </table>
          </section>`;
      }}
    <//>`;
}

/** @param {{ role: Role, label: string, kind: string }} props */
function Write({ role, label, kind }) {
  const path = url`/v1/acl/role/${role.ID}`;
  const subject = role.ID ? { look: () => get(path), about: describe } : {};
  const run = (/** @type {Step} */ { write, state, draft }) => write(state ? `${path}?cas=${state.ModifyIndex}` : "/v1/acl/role", draft);
  return html`<${Action} name="role-write" label=${label} kind=${kind} title=${role.ID ? `Change the role ${role.Name}` : "New role"} confirm="Save" ...${subject} fields=${(/** @type {Role | null} */ state) => state ?? role} run=${run} done="The role was saved">
    ${(/** @type {Change} */ change) => html`<${Input} change=${change} field="Name" label="Name" />
      <${Input} change=${change} field="Description" label="Description" />
      <${GrantFields} value=${change.draft} change=${change.set} datacenter=${self.value.datacenter} />
      <${Edited} change=${change} />
      ${role.ID && html`<p class="soft">The new rights apply at once to every token with this role.</p>`}`}
  <//>`;
}

/** @param {{ role: Role }} props */
function Remove({ role: { ID, Name } }) {
  const path = url`/v1/acl/role/${ID}`;
  const look = async () => ({ role: await get(path), users: tokenNames(await get(url`/v1/acl/tokens?role=${ID}`)) });
  const about = (/** @type {any} */ { role, users }) => [describe(role), ...users].join("\n");
  const run = (/** @type {Step} */ { write, state }) => write(`${path}?cas=${state.role.ModifyIndex}`, undefined, "DELETE");
  return html`<${Action} name="role-delete" label="Delete" kind="small" danger title="Delete the role ${Name}" look=${look} about=${about} run=${run} done="The role was deleted">
    ${(/** @type {Change} */ { state }) => html`<p>${count(state.users.length, "token")} with this role lose its rights at once. It cannot be undone.</p><${Names} of=${[about(state)]} />`}
  <//>`;
}
