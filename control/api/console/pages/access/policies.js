// @ts-check
// Policies: the list, and an editor for the rules of one.

import { readOnly, url, write } from "../../lib/api.js";
import { byName, count } from "../../lib/format.js";
import { refresh, useData } from "../../lib/live.js";
import { go, link, useQuery } from "../../lib/router.js";
import { check, guess } from "../../lib/syntax.js";
import { html, useEffect, useRef, useState } from "../../lib/ui.js";
import { hasUnsaved, mayDiscard, useUnsaved } from "../../lib/unsaved.js";
import { Action, Problem } from "../../parts/action.js";
import { Diff } from "../../parts/diff.js";
import { notify } from "../../parts/notice.js";
import { Filter, Heading } from "../../parts/page.js";
import { Table } from "../../parts/table.js";
import { TextArea } from "../../parts/text-area.js";
import { Guarded, Pages } from "./frame.js";

/** @typedef {{ ID: string, Name: string, Description: string, Rules?: string, Datacenters?: string[] | null }} Policy */

/** Policies of every cluster, which cannot be changed. */
const isBuiltIn = (/** @type {string} */ id) => id.startsWith("00000000-0000-0000-0000-0000000000");

const EXAMPLE = `key_prefix "app/" {
  policy = "write"
}
service "web" {
  policy = "read"
}
`;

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
  const [draft, setDraft] = useState(policy);
  const [base, setBase] = useState(policy);
  const [compares, setCompares] = useState(false);
  const [fault, setFault] = useState("");
  const [problem, setProblem] = useState(/** @type {Error | null} */ (null));
  const isNew = !policy.ID;
  const isFixed = isBuiltIn(policy.ID) || readOnly.value;
  const rules = draft.Rules ?? "";
  useEffect(() => {
    const format = guess("", rules) === "json" ? "json" : "hcl";
    check(format, rules).then((found) => setFault(found ? `Line ${found.line ?? 1}: ${found.message}` : ""));
  }, [rules]);
  const change =
    (/** @type {string} */ field) =>
    (/** @type {{ currentTarget: HTMLInputElement }} */ { currentTarget }) => {
      setDraft({ ...draft, [field]: currentTarget.value });
    };
  const isSame = ["Name", "Description", "Rules"].every(
    (field) => draft[/** @type {keyof Policy} */ (field)] === base[/** @type {keyof Policy} */ (field)],
  );
  const release = useUnsaved(!isSame);
  const save = async (/** @type {Event} */ event) => {
    event.preventDefault();
    if (!compares && !isNew) return setCompares(true);
    setProblem(null);
    try {
      /** @type {Policy} */
      const saved = await write(isNew ? "/v1/acl/policy" : url`/v1/acl/policy/${policy.ID}`, draft);
      notify(`Saved ${saved.Name}`);
      refresh();
      release();
      if (isNew) return go(link`acls/policies/${saved.ID}`);
      setBase(saved);
      setDraft(saved);
      setCompares(false);
    } catch (error) {
      setProblem(/** @type {Error} */ (error));
    }
  };
  const isOld = policy.Rules !== base.Rules || policy.Name !== base.Name;
  return html`<${Heading} title=${isNew ? "New policy" : base.Name} up=${{ label: "Policies", href: link`acls/policies` }}>
      ${!isNew && !isBuiltIn(policy.ID) && html`<${Remove} policy=${policy} />`}
    <//>
    <form class="card stack" onSubmit=${save}>
      ${
        isOld &&
        html`<div class="problem" role="alert">
        <strong>Another client has changed this policy since you opened it</strong>
        <span><button type="button" class="button small" onClick=${() => mayDiscard() && (setBase(policy), setDraft(policy), setCompares(false))}>Show the new one</button></span>
      </div>`
      }
      ${isBuiltIn(policy.ID) && html`<p class="note">This policy is part of every cluster and cannot be changed.</p>`}
      ${
        compares
          ? html`<${Diff} before=${base.Rules ?? ""} after=${rules} names=${["In effect", "To be saved"]} />
            <p>The new rules apply at once to every token with this policy.</p>`
          : html`<label class="field"><span>Name</span><input value=${draft.Name} disabled=${isFixed} autocomplete="off" spellcheck=${false} onInput=${change("Name")} /></label>
            <label class="field"><span>Description</span><input value=${draft.Description} disabled=${isFixed} autocomplete="off" onInput=${change("Description")} /></label>
            <label class="field">
              <span>Rules</span>
              <${TextArea} key=${base.Rules} value=${rules} disabled=${isFixed} change=${(/** @type {string} */ Rules) => setDraft({ ...draft, Rules })} />
              <small aria-live="polite">${fault || "HCL or JSON. The server checks the rules when they are saved."}</small>
            </label>`
      }
      ${problem && html`<${Problem} error=${problem} />`}
      ${
        !isFixed &&
        html`<footer class="actions">
        <button type="submit" class="button primary" disabled=${isSame || !draft.Name}>${isNew ? "Create" : compares ? "Save" : "Compare and save"}</button>
        ${compares && html`<button type="button" class="button" onClick=${() => setCompares(false)}>Go on editing</button>`}
      </footer>`
      }
    </form>`;
}

/** @param {{ policy: Policy }} props */
function Remove({ policy }) {
  return html`<${Action}
    label="Delete"
    danger
    title=${`Delete the policy ${policy.Name}`}
    done="The policy was deleted"
    run=${async () => {
      await write(url`/v1/acl/policy/${policy.ID}`, undefined, "DELETE");
      go(link`acls/policies`);
    }}
  >
    <${Users} policy=${policy} />
  <//>`;
}

/** Who loses the rights. @param {{ policy: Policy }} props */
function Users({ policy }) {
  const tokens = useData(url`/v1/acl/tokens?policy=${policy.ID}`, [["acl"]]);
  const roles = useData("/v1/acl/roles", [["acl", "roles"]]);
  if (!tokens.value || !roles.value) return html`<p aria-busy="true">Looking for tokens and roles with this policy …</p>`;
  const using = /** @type {{ Policies?: { ID: string }[] }[]} */ (roles.value).filter(({ Policies }) =>
    Policies?.some(({ ID }) => ID === policy.ID),
  );
  return html`<p>
    ${count(tokens.value.length, "token")} and ${count(using.length, "role")} lose the rights of this policy at once. It cannot be undone.
  </p>`;
}
