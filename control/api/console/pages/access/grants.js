// @ts-check
// The fields for the rights of a token or a role.

import { useData } from "../../lib/live.js";
import { html, useId, useLayoutEffect, useRef, useState } from "../../lib/ui.js";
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
  return html`<${Names} label="Policies" chosen=${names(value.Policies)} known=${policies.value && names(policies.value)} change=${(/** @type {string[]} */ chosen) => change({ ...value, Policies: links(chosen, value.Policies) })} />
    ${roles && html`<${Names} label="Roles" chosen=${names(value.Roles)} known=${known.value && names(known.value)} change=${(/** @type {string[]} */ chosen) => change({ ...value, Roles: links(chosen, value.Roles) })} />`}
    <${Names}
      label="May register and find as these services"
      chosen=${value.ServiceIdentities?.map(({ ServiceName }) => ServiceName) ?? []}
      change=${(/** @type {string[]} */ chosen) =>
        change({
          ...value,
          ServiceIdentities: chosen.map(
            (name) => value.ServiceIdentities?.find(({ ServiceName }) => ServiceName === name) ?? { ServiceName: name },
          ),
        })}
    />
    <${Names}
      label="May act as the agents of these nodes"
      chosen=${value.NodeIdentities?.map(({ NodeName }) => NodeName) ?? []}
      change=${(/** @type {string[]} */ chosen) =>
        change({
          ...value,
          NodeIdentities: chosen.map(
            (name) => value.NodeIdentities?.find(({ NodeName }) => NodeName === name) ?? { NodeName: name, Datacenter: datacenter },
          ),
        })}
    />`;
}

/**
 * A list of names. The one in the field counts at once; Enter or the button makes room for another.
 * @param {{ label: string, chosen: string[], known?: string[], change: (chosen: string[]) => void }} props with `known`, others are refused
 */
function Names({ label, chosen, known, change }) {
  const [text, setText] = useState("");
  const id = useId();
  /** The name in the field, if `chosen` has it only for that reason. */
  const [pending, setPending] = useState("");
  const listed = chosen.filter((one) => one !== pending);
  const type = (/** @type {{ currentTarget: HTMLInputElement }} */ { currentTarget }) => {
    const name = currentTarget.value.trim();
    const next = listed.includes(name) ? "" : name;
    setText(currentTarget.value);
    setPending(next);
    change(next ? [...listed, next] : listed);
  };
  const field = useRef(/** @type {HTMLInputElement | null} */ (null));
  const fault = pending && known && !known.includes(pending) ? `${pending} is not among the ${label.toLowerCase()}.` : "";
  useLayoutEffect(() => field.current?.setCustomValidity(fault), [fault]);
  const add = () => {
    if (!field.current?.reportValidity()) return;
    setPending("");
    setText("");
    field.current.focus();
  };
  return html`<div class="field">
    <label for=${id}><strong>${label}</strong></label>
    ${
      listed.length > 0 &&
      html`<div>
      ${listed.map(
        (
          one,
        ) => html`<button key=${one} type="button" class="button small" onClick=${() => change(chosen.filter((other) => other !== one))}>
          ${one}<span class="hidden"> – remove</span><${Icon} name="close" />
        </button> `,
      )}
    </div>`
    }
    <div class="names">
      <input
        id=${id}
        ref=${field}
        list=${known && `${id}-known`}
        value=${text}
        placeholder=${known ? "Choose one" : "Name"}
        autocomplete="off"
        spellcheck=${false}
        onInput=${type}
        onKeyDown=${(/** @type {KeyboardEvent} */ event) => {
          if (event.key !== "Enter") return;
          event.preventDefault();
          add();
        }}
      />
      <button type="button" class="button" disabled=${!pending} onClick=${add}>Add another</button>
    </div>
    ${known && html`<datalist id="${id}-known">${known.filter((one) => !listed.includes(one)).map((one) => html`<option key=${one} value=${one} />`)}</datalist>`}
  </div>`;
}
