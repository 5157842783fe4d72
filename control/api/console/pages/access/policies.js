// @ts-check
// Policies: the list, and an editor for the rules of one.

import { get, readOnly, url } from "../../lib/api.js";
import { useChange } from "../../lib/change.js";
import { byName, count } from "../../lib/format.js";
import { useData } from "../../lib/live.js";
import { go, link, useQuery } from "../../lib/router.js";
import { check, guess } from "../../lib/syntax.js";
import { html, useEffect, useRef, useState } from "../../lib/ui.js";
import { hasUnsaved } from "../../lib/unsaved.js";
import { Action, Input, Names, Outcome } from "../../parts/action.js";
import { Diff } from "../../parts/diff.js";
import { notify } from "../../parts/notice.js";
import { Filter, Heading } from "../../parts/page.js";
import { Table } from "../../parts/table.js";
import { TextArea } from "../../parts/text-area.js";
import { Guarded, Pages, tokenNames } from "./frame.js";

/** @typedef {{ ID: string, Name: string, Description: string, Rules?: string, Datacenters?: string[] | null, ModifyIndex?: number }} Policy */
/** @typedef {import("../../lib/change.js").Change} Change */
/** @typedef {import("../../lib/change.js").Step} Step */

/** Policies of every cluster, which cannot be changed. */
const isBuiltIn = (/** @type {string} */ id) => id.startsWith("00000000-0000-0000-0000-0000000000");

const EXAMPLE = `# What the console shows. Instances are listed only with their nodes.
service_prefix "" { policy = "read", intentions = "read" }
node_prefix "" { policy = "read" }
session_prefix "" { policy = "read" }
agent_prefix "" { policy = "read" }
operator = "read"

# What the holder may change.
key_prefix "app/" { policy = "write" }
`;

/** @param {Partial<Policy>} policy */
const describe = ({ Name, Description, Datacenters, Rules }) =>
  `Name: ${Name}\nDescription: ${Description}\n${Datacenters?.length ? `Datacenters: ${Datacenters}\n` : ""}\n${Rules ?? ""}`;

/** @param {{ params: Record<string, string> }} props */
export default function Policies({ params: { id } }) {
  if (id === "create") return html`<${Editor} policy=${{ ID: "", Name: "", Description: "", Rules: EXAMPLE }} />`;
  return id ? html`<${One} id=${id} />` : html`<${All} />`;
}

function All() {
  const data = useData("/v1/acl/policies", [["acl", "policies"]]);
  const [search, setSearch] = useQuery("q");
  const columns = [
    {
      key: "name",
      label: "Policy",
      cell: (/** @type {Policy} */ { Name }) => Name,
      order: (/** @type {Policy} */ a, /** @type {Policy} */ b) => byName(a.Name, b.Name),
    },
    {
      key: "about",
      label: "Description",
      kind: /** @type {const} */ ("fill"),
      cell: (/** @type {Policy} */ { Description }) => Description,
    },
  ];
  return html`<${Heading} title="Access control">${!data.error && html`<a class="button primary" href=${link`acls/policies/create`}>New policy</a>`}<//>
    <${Pages} here="policies" />
    <${Guarded} data=${data} what="the policies">
      ${(/** @type {Policy[]} */ policies) => {
        const shown = policies.filter(({ Name, Description }) => `${Name} ${Description}`.toLowerCase().includes(search.toLowerCase()));
        return html`<div class="tools">
            <${Filter} value=${search} change=${setSearch} hint="Name or description" label="Filter the policies" />
            <span class="soft">${count(shown.length, "policy", "policies")}</span>
          </div>
          <${Table} label="Policies" rows=${shown} columns=${columns} sort="name" rowKey=${(/** @type {Policy} */ { ID }) => ID} href=${(/** @type {Policy} */ { ID }) => link`acls/policies/${ID}`} />`;
      }}
    <//>`;
}

/** @param {{ id: string }} props */
function One({ id }) {
  const data = useData(url`/v1/acl/policy/${id}`, [["acl", "policies"]]);
  // Unsaved text stays on the page when another client deletes the policy.
  const policy = useRef(data.value);
  if (data.value || !hasUnsaved()) policy.current = data.value;
  if (policy.current) return html`<${Editor} key=${id} policy=${policy.current} />`;
  return html`<${Heading} title="Policy" up=${{ label: "Policies", href: link`acls/policies` }} /><${Guarded} data=${data} what="this policy">${() => null}<//>`;
}

/** @param {{ policy: Policy }} props */
function Editor({ policy }) {
  const isNew = !policy.ID;
  const path = url`/v1/acl/policy/${policy.ID}`;
  const change = useChange({ ...(!isNew && { look: () => get(path), about: describe }), fields: (state) => state ?? policy });
  const { state, draft, isEdited } = change;
  const [compares, setCompares] = useState(false);
  const [fault, setFault] = useState("");
  const isFixed = isBuiltIn(policy.ID) || readOnly.value;
  const rules = draft.Rules ?? "";
  useEffect(() => {
    const format = guess("", rules) === "json" ? "json" : "hcl";
    check(format, rules).then((found) => setFault(found ? `Line ${found.line ?? 1}: ${found.message}` : ""));
  }, [rules]);

  // Until the reader types, the page follows the policy.
  const isOld = (policy.ModifyIndex ?? 0) > state?.ModifyIndex;
  useEffect(() => void (isOld && !isEdited && change.restart()), [isOld, isEdited]);

  const save = async (/** @type {Step} */ { write }) => {
    const saved = await write(isNew ? "/v1/acl/policy" : `${path}?cas=${state.ModifyIndex}`, draft);
    notify(`Saved ${saved.Name}`);
    if (isNew) return go(link`acls/policies/${saved.ID}`);
    change.restart();
    setCompares(false);
  };
  const submit = (/** @type {Event} */ event) => {
    event.preventDefault();
    if (compares || isNew) change.attempt(save);
    else setCompares(true);
  };
  const heading = html`<${Heading} title=${isNew ? "New policy" : policy.Name} up=${{ label: "Policies", href: link`acls/policies` }}>
    ${!isNew && !isBuiltIn(policy.ID) && html`<${Remove} policy=${policy} />`}
  <//>`;
  if (state === undefined) return html`${heading}<${Outcome} change=${change} />`;
  return html`${heading}
    <form class="card stack" data-change="policy-write" onSubmit=${submit}>
      ${
        isOld &&
        isEdited &&
        !change.conflict &&
        !change.busy &&
        html`<div class="problem" role="alert">
        <strong>Another client has changed this policy since you opened it</strong>
        <span>Your text stays. When you save, both versions are shown.</span>
      </div>`
      }
      ${isBuiltIn(policy.ID) && html`<p class="note">This policy is part of every cluster and cannot be changed.</p>`}
      ${
        compares
          ? html`<${Diff} before=${describe(state)} after=${describe(draft)} names=${["In effect", "To be saved"]} />
            <p>The new rules apply at once to every token with this policy.</p>`
          : html`<${Input} change=${change} field="Name" label="Name" disabled=${isFixed} />
            <${Input} change=${change} field="Description" label="Description" disabled=${isFixed} />
            <label class="field">
              <span>Rules</span>
              <${TextArea} key=${state?.Rules} value=${rules} disabled=${isFixed} change=${(/** @type {string} */ Rules) => change.set({ Rules })} />
              <small aria-live="polite">${fault || "HCL or JSON. The server checks the rules when they are saved."}</small>
            </label>`
      }
      <${Outcome} change=${change} />
      ${
        !isFixed &&
        html`<footer class="actions">
        <button type="submit" class="button primary" disabled=${!change.isReady || !isEdited || !draft.Name}>${isNew ? "Create" : compares ? "Save" : "Compare and save"}</button>
        ${compares && html`<button type="button" class="button" disabled=${change.conflict} onClick=${() => setCompares(false)}>Go on editing</button>`}
      </footer>`
      }
    </form>`;
}

/** @param {{ policy: Policy }} props */
function Remove({ policy: { ID, Name } }) {
  const path = url`/v1/acl/policy/${ID}`;
  const look = async () => ({
    policy: await get(path),
    tokens: tokenNames(await get(url`/v1/acl/tokens?policy=${ID}`)),
    roles: (await get(url`/v1/acl/roles?policy=${ID}`)).map((/** @type {Policy} */ role) => `Role ${role.Name}`),
  });
  const about = (/** @type {any} */ { policy, tokens, roles }) => [...tokens, ...roles, describe(policy)].join("\n");
  const run = async (/** @type {Step} */ { write, state }) => {
    await write(`${path}?cas=${state.policy.ModifyIndex}`, undefined, "DELETE");
    go(link`acls/policies`);
  };
  return html`<${Action} name="policy-delete" label="Delete" danger title="Delete the policy ${Name}" look=${look} about=${about} run=${run} done="The policy was deleted">
    ${(
      /** @type {Change} */ { state },
    ) => html`<p>${count(state.tokens.length, "token")} and ${count(state.roles.length, "role")} lose the rights of this policy at once. It cannot be undone.</p>
      <${Names} of=${[about(state)]} />`}
  <//>`;
}
