// @ts-check
// Tokens: the list, and one with its rights.

import { get, url } from "../../lib/api.js";
import { byName, count, time } from "../../lib/format.js";
import { self, useData } from "../../lib/live.js";
import { go, link, useQuery } from "../../lib/router.js";
import { html, useEffect, useState } from "../../lib/ui.js";
import { Action, Input, Names } from "../../parts/action.js";
import { Code, Filter, Heading, Properties } from "../../parts/page.js";
import { Table } from "../../parts/table.js";
import { describe, Edited, Guarded, Pages, Summary } from "./frame.js";
import { GrantFields } from "./grants.js";
import { May } from "./may.js";

/**
 * @typedef {import("./frame.js").Grants & {
 *   AccessorID: string, SecretID: string, Description: string, Local: boolean, AuthMethod?: string, ExpirationTime?: string, CreateTime: string, ModifyIndex: number
 * }} Token
 */

/** @typedef {import("../../lib/change.js").Change} Change */
/** @typedef {import("../../lib/change.js").Step} Step */

const ANONYMOUS = "00000000-0000-0000-0000-000000000002";

/** The response to a creation, until its page takes it. With `acl.hide_secrets` no later one has the secret. @type {Token | null} */
let created = null;

/** @param {{ params: Record<string, string> }} props */
export default function Tokens({ params: { id } }) {
  return id ? html`<${One} id=${id} />` : html`<${All} />`;
}

/** @param {Token} token */
const nameOf = ({ Description, AccessorID }) => Description || AccessorID;

function All() {
  const data = useData("/v1/acl/tokens", [["acl"]]);
  const [search, setSearch] = useQuery("q");
  const columns = [
    { key: "name", label: "Token", cell: nameOf, order: (/** @type {Token} */ a, /** @type {Token} */ b) => byName(nameOf(a), nameOf(b)) },
    { key: "rights", label: "Rights", cell: (/** @type {Token} */ token) => html`<${Summary} of=${token} />` },
    {
      key: "created",
      label: "Created",
      width: "12rem",
      kind: /** @type {const} */ ("medium"),
      cell: (/** @type {Token} */ { CreateTime }) => time(CreateTime),
      order: (/** @type {Token} */ a, /** @type {Token} */ b) => a.CreateTime.localeCompare(b.CreateTime),
    },
    {
      key: "expires",
      label: "Expires",
      width: "12rem",
      kind: /** @type {const} */ ("wide"),
      cell: (/** @type {Token} */ { ExpirationTime }) => (ExpirationTime ? time(ExpirationTime) : "Never"),
    },
  ];
  return html`<${Heading} title="Access control">${data.value && html`<${Create} />`}<//>
    <${Pages} here="tokens" />
    <${Guarded} data=${data} what="the tokens">
      ${(/** @type {Token[]} */ tokens) => {
        const text = (/** @type {Token} */ { Description, AccessorID, Policies = [], Roles = [] }) =>
          [Description, AccessorID, ...[...Policies, ...Roles].map(({ Name }) => Name)].join(" ").toLowerCase();
        const shown = tokens.filter((token) => text(token).includes(search.toLowerCase()));
        return html`<div class="tools">
            <${Filter} value=${search} change=${setSearch} hint="Description, policy, role or accessor ID" label="Filter the tokens" />
            <span class="soft">${count(shown.length, "token")}</span>
          </div>
          <${Table} label="Tokens" rows=${shown} columns=${columns} sort="name" rowKey=${(/** @type {Token} */ { AccessorID }) => AccessorID} href=${(/** @type {Token} */ { AccessorID }) => link`acls/tokens/${AccessorID}`} />`;
      }}
    <//>`;
}

/** @param {{ change: Change }} props */
function Fields({ change }) {
  return html`<${Input} change=${change} field="Description" label="Description" />
    <${GrantFields} value=${change.draft} change=${change.set} roles datacenter=${self.value.datacenter} />`;
}

function Create() {
  const run = async (/** @type {Step} */ { write, draft: { ExpirationTTL, ...token } }) => {
    const made = await write("/v1/acl/token", ExpirationTTL ? { ...token, ExpirationTTL } : token);
    created = made;
    go(link`acls/tokens/${made.AccessorID}`);
  };
  return html`<${Action} name="token-create" label="New token" kind="primary" title="New token" confirm="Create" fields=${() => ({ Description: "", ExpirationTTL: "" })} run=${run} done="The token was created">
    ${(/** @type {Change} */ change) => html`<${Fields} change=${change} />
      <${Input} change=${change} field="ExpirationTTL" label="Expires after" placeholder="Never, or a time such as 12h" />
      <p class="soft">The next page shows its secret, which programs send.</p>`}
  <//>`;
}

/** @param {{ id: string }} props */
function One({ id }) {
  const data = useData(url`/v1/acl/token/${id}`, [["acl"]]);
  /** @type {Token | undefined} */
  const token = data.value;
  const [secret] = useState(created?.AccessorID === id ? created.SecretID : "");
  useEffect(() => void (created = null), []);
  return html`<${Heading} title=${token ? nameOf(token) : id} up=${{ label: "Tokens", href: link`acls/tokens` }}>
      ${token && html`<${Edit} token=${token} />`}
      ${token && id !== ANONYMOUS && html`<${Remove} token=${token} />`}
    <//>
    ${
      secret &&
      html`<section class="card section secret" aria-label="New secret">
      <h2>${token && token.SecretID !== secret ? "Copy the secret now: it cannot be shown again" : "The secret of the new token"}</h2>
      <${Code} text=${secret} />
    </section>`
    }
    <${Guarded} data=${data} what="this token">
      ${(/** @type {Token} */ token) => html`<div class="stack">
        <section class="card">
          <${Properties}
            of=${{
              "Accessor ID": html`<span class="mono">${token.AccessorID}</span>`,
              "Secret ID": secret ? undefined : html`<${Secret} secret=${token.SecretID} />`,
              Rights: html`<${Summary} of=${token} />`,
              "Created by": token.AuthMethod ? `a login with ${token.AuthMethod}` : undefined,
              Created: time(token.CreateTime),
              Expires: token.ExpirationTime ? time(token.ExpirationTime) : "Never",
              "Valid in": token.Local ? "This datacenter" : "All datacenters",
            }}
          />
        </section>
        <${May} accessor=${token.AccessorID} />
      </div>`}
    <//>`;
}

/** @param {{ secret: string }} props */
function Secret({ secret }) {
  const [shown, setShown] = useState(false);
  if (!/^[0-9a-f-]{36}$/i.test(secret)) return html`<span class="soft">Only its hash is stored, or your token may not read it</span>`;
  return shown
    ? html`<${Code} text=${secret} />`
    : html`<button type="button" class="button small" onClick=${() => setShown(true)}>Show the secret</button>`;
}

/** @param {{ token: Token }} props */
function Edit({ token }) {
  const path = url`/v1/acl/token/${token.AccessorID}`;
  // The server keeps the secret that it has.
  const fields = (/** @type {Token} */ { SecretID, ...rest }) => rest;
  const run = (/** @type {Step} */ { write, state, draft }) => write(`${path}?cas=${state.ModifyIndex}`, draft);
  return html`<${Action} name="token-edit" label="Edit" title="Change ${nameOf(token)}" confirm="Save" look=${() => get(path)} about=${describe} fields=${fields} run=${run} done="Saved">
    ${(/** @type {Change} */ change) => html`<${Fields} change=${change} />
      <${Edited} change=${change} />
      <p class="soft">The new rights apply at once to every program that uses the token.</p>`}
  <//>`;
}

/** @param {{ token: Token }} props */
function Remove({ token }) {
  const path = url`/v1/acl/token/${token.AccessorID}`;
  const run = async (/** @type {Step} */ { write, state }) => {
    await write(`${path}?cas=${state.ModifyIndex}`, undefined, "DELETE");
    go(link`acls/tokens`);
  };
  return html`<${Action} name="token-delete" label="Delete" danger title="Delete ${nameOf(token)}" look=${() => get(path)} about=${describe} run=${run} done="The token was deleted">
    ${(/** @type {Change} */ { state }) => html`<p>Every request with this token is refused from now on, also those of running programs. It cannot be undone.</p><${Names} of=${[describe(state)]} />`}
  <//>`;
}
