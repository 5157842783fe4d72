// @ts-check
// Roles: rights that several tokens share.

import { url, write } from "../../lib/api.js";
import { byName, count } from "../../lib/format.js";
import { self, useData } from "../../lib/live.js";
import { link, useQuery } from "../../lib/router.js";
import { html, useState } from "../../lib/ui.js";
import { Action } from "../../parts/action.js";
import { Empty, Filter, Heading } from "../../parts/page.js";
import { Guarded, Pages, Summary } from "./frame.js";
import { GrantFields } from "./grants.js";

/** @typedef {import("./frame.js").Grants & { ID: string, Name: string, Description: string, ModifyIndex?: number }} Role */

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
  const [draft, setDraft] = useState(role);
  const input =
    (/** @type {string} */ field) =>
    (/** @type {{ currentTarget: HTMLInputElement }} */ { currentTarget }) =>
      setDraft({ ...draft, [field]: currentTarget.value });
  const run = async () => {
    if (draft.ModifyIndex !== role.ModifyIndex)
      throw new Error("Another client has changed this role since you opened it. Close this dialog, then edit again.");
    await write(role.ID ? url`/v1/acl/role/${role.ID}` : "/v1/acl/role", draft);
  };
  return html`<${Action} label=${label} kind=${kind} title=${role.ID ? `Change the role ${role.Name}` : "New role"} confirm="Save" reset=${() => setDraft(role)} run=${run} done="The role was saved">
    <label class="field"><span>Name</span><input value=${draft.Name} autocomplete="off" spellcheck=${false} onInput=${input("Name")} /></label>
    <label class="field"><span>Description</span><input value=${draft.Description} autocomplete="off" onInput=${input("Description")} /></label>
    <${GrantFields} value=${draft} change=${setDraft} datacenter=${self.value.datacenter} />
    ${role.ID && html`<p class="soft">The new rights apply at once to every token with this role.</p>`}
  <//>`;
}

/** @param {{ role: Role }} props */
function Remove({ role }) {
  return html`<${Action} label="Delete" kind="small" danger title=${`Delete the role ${role.Name}`} run=${() => write(url`/v1/acl/role/${role.ID}`, undefined, "DELETE")} done="The role was deleted">
    <${Users} role=${role} />
  <//>`;
}

/** Who loses the rights. @param {{ role: Role }} props */
function Users({ role }) {
  const { value } = useData(url`/v1/acl/tokens?role=${role.ID}`, [["acl"]]);
  if (!value) return html`<p aria-busy="true">Looking for tokens with this role …</p>`;
  return html`<p>${count(value.length, "token")} with this role lose its rights at once. It cannot be undone.</p>`;
}
