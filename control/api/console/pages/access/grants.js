// @ts-check
// The fields for the rights of a token or a role.

import { useData } from "../../lib/live.js";
import { html, useId, useState } from "../../lib/ui.js";
import { Icon } from "../../parts/icon.js";

/** @typedef {import("./frame.js").Grants} Grants */

/**
 * @param {{ value: Grants, change: (value: Grants) => void, roles?: boolean, datacenter: string }} props
 */
export function GrantFields({ value, change, roles = false, datacenter }) {
  const policies = useData("/v1/acl/policies", [["acl", "policies"]]);
  const known = useData(roles ? "/v1/acl/roles" : null, [["acl", "roles"]]);
  const names = (/** @type {{ Name: string }[] | undefined} */ rows) => rows?.map(({ Name }) => Name) ?? [];
  // A name alone is enough for the server; an id would win over it.
  const links = (/** @type {string[]} */ chosen, /** @type {import("./frame.js").Link[] | undefined} */ before) =>
    chosen.map((Name) => before?.find((one) => one.Name === Name) ?? { ID: "", Name });
  return html`<${Names} label="Policies" chosen=${names(value.Policies)} known=${names(policies.value)} change=${(/** @type {string[]} */ chosen) => change({ ...value, Policies: links(chosen, value.Policies) })} />
    ${roles && html`<${Names} label="Roles" chosen=${names(value.Roles)} known=${names(known.value)} change=${(/** @type {string[]} */ chosen) => change({ ...value, Roles: links(chosen, value.Roles) })} />`}
    <${Names}
      label="May register and find as these services"
      chosen=${value.ServiceIdentities?.map(({ ServiceName }) => ServiceName) ?? []}
      change=${(/** @type {string[]} */ chosen) =>
        change({ ...value, ServiceIdentities: chosen.map((name) => value.ServiceIdentities?.find(({ ServiceName }) => ServiceName === name) ?? { ServiceName: name }) })}
    />
    <${Names}
      label="May act as the agents of these nodes"
      chosen=${value.NodeIdentities?.map(({ NodeName }) => NodeName) ?? []}
      change=${(/** @type {string[]} */ chosen) =>
        change({ ...value, NodeIdentities: chosen.map((name) => value.NodeIdentities?.find(({ NodeName }) => NodeName === name) ?? { NodeName: name, Datacenter: datacenter }) })}
    />`;
}

/**
 * A list of names, to which Enter or the button adds one.
 * @param {{ label: string, chosen: string[], known?: string[], change: (chosen: string[]) => void }} props with `known`, others are refused
 */
function Names({ label, chosen, known, change }) {
  const [text, setText] = useState("");
  const id = useId();
  const name = text.trim();
  const isAddable = name !== "" && !chosen.includes(name) && (!known || known.includes(name));
  const add = () => {
    if (!isAddable) return;
    change([...chosen, name]);
    setText("");
  };
  return html`<div class="field">
    <label for=${id}><strong>${label}</strong></label>
    ${chosen.length > 0 &&
    html`<div>
      ${chosen.map(
        (one) => html`<button key=${one} type="button" class="button small" onClick=${() => change(chosen.filter((other) => other !== one))}>
          ${one}<span class="hidden"> – remove</span><${Icon} name="close" />
        </button> `,
      )}
    </div>`}
    <div class="tools">
      <input
        id=${id}
        list=${known && `${id}-known`}
        value=${text}
        placeholder=${known ? "Choose one" : "Name"}
        autocomplete="off"
        spellcheck=${false}
        onInput=${(/** @type {{ currentTarget: HTMLInputElement }} */ { currentTarget }) => setText(currentTarget.value)}
        onKeyDown=${(/** @type {KeyboardEvent} */ event) => {
          if (event.key !== "Enter") return;
          event.preventDefault();
          add();
        }}
      />
      <button type="button" class="button" disabled=${!isAddable} onClick=${add}>Add</button>
    </div>
    ${known && html`<datalist id="${id}-known">${known.filter((one) => !chosen.includes(one)).map((one) => html`<option key=${one} value=${one} />`)}</datalist>`}
  </div>`;
}
