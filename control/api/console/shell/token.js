// @ts-check
// The access token of this tab, and what it may do.

import { get, readOnly, Refused, send, setToken, token } from "../lib/api.js";
import { identify, self } from "../lib/live.js";
import { html, useEffect, useState } from "../lib/ui.js";
import { Dialog } from "../parts/action.js";
import { Icon } from "../parts/icon.js";
import { StatusBadge } from "../parts/status.js";

/** What the table of rights shows: the resource of a rule, and its name for readers. */
const RESOURCES = {
  service: "Services", node: "Nodes", key: "Keys", session: "Sessions", event: "Events", query: "Prepared queries",
  intention: "Intentions", agent: "Agents", operator: "Cluster", acl: "Access control",
};

/**
 * @typedef {object} Identity
 * @property {"token" | "anonymous" | "unknown"} kind
 * @property {string} name
 * @property {string} text
 * @property {Record<string, { read: boolean, write: boolean }>} rights for all names of a resource
 */

/** @returns {Promise<Identity>} */
async function whoAmI() {
  /** @type {Identity} */
  const me = { kind: "token", name: "", text: "", rights: {} };
  try {
    const own = await get("/v1/acl/token/self");
    me.name = own.Description || own.AccessorID;
    const links = [...(own.Policies ?? []), ...(own.Roles ?? [])].map(({ Name }) => Name);
    me.text = links.length ? links.join(", ") : "no policies";
    if (own.AccessorID === "00000000-0000-0000-0000-000000000002") me.kind = "anonymous";
  } catch (error) {
    if (!(error instanceof Refused)) throw error;
    return { ...me, kind: token.peek() ? "unknown" : "anonymous", text: error.message };
  }
  const asked = Object.keys(RESOURCES).flatMap((Resource) => ["read", "write"].map((Access) => ({ Resource, Access, Segment: "" })));
  const answers = await (await send("POST", "/v1/internal/acl/authorize", { body: asked })).json();
  for (const { Resource, Access, Allow } of answers) {
    me.rights[Resource] = { .../** @type {any} */ (me.rights[Resource]), [Access]: Allow };
  }
  return me;
}

/** The button in the top bar. */
export function TokenButton() {
  const [open, setOpen] = useState(false);
  const [me, setMe] = useState(/** @type {Identity | null} */ (null));
  const secret = token.value;
  const { datacenter, acl } = self.value;
  useEffect(() => {
    if (!datacenter || !acl) return;
    let current = true;
    setMe(null);
    whoAmI().then((found) => current && setMe(found), () => {});
    return () => {
      current = false;
    };
  }, [secret, open, datacenter, acl]);
  if (!datacenter || !acl) return readOnly.value ? html`<span class="tag">Read-only</span>` : null;
  const label = me?.kind === "unknown" ? "Unknown token" : secret ? me?.name || "Token" : "No token";
  return html`
    ${readOnly.value && html`<span class="tag">Read-only</span>`}
    <button type="button" class="token" onClick=${() => setOpen(true)}><${Icon} name="key" /><span>${label}</span></button>
    ${open && html`<${TokenDialog} me=${me} close=${() => setOpen(false)} />`}
  `;
}

/** @param {{ me: Identity | null, close: () => void }} props */
function TokenDialog({ me, close }) {
  const [text, setText] = useState("");
  const use = (/** @type {Event} */ event) => {
    event.preventDefault();
    setToken(text.trim());
    setText("");
    identify().catch(() => {});
  };
  return html`<${Dialog} title="Access token" close=${close}>
    <form onSubmit=${use}>
      <div class="dialog-body">
        ${me?.kind === "unknown" && html`<div class="problem" role="alert"><strong>Not accepted</strong><span>${me.text}</span></div>`}
        <label class="field">
          <span>Secret ID</span>
          <input type="password" value=${text} autocomplete="off" spellcheck=${false} onInput=${(/** @type {{ currentTarget: HTMLInputElement }} */ event) => setText(event.currentTarget.value)} />
          <small>Kept in this tab until it closes, and sent only as a header to this server.</small>
        </label>
        ${me && Object.keys(me.rights).length > 0 && html`<${Rights} me=${me} />`}
      </div>
      <div class="buttons">
        <button type="button" class="button" onClick=${close}>Close</button>
        ${token.value && html`<button type="button" class="button" onClick=${() => setToken("")}>Forget the token</button>`}
        <button type="submit" class="button primary" disabled=${!text.trim()}>Use the token</button>
      </div>
    </form>
  <//>`;
}

/** @param {{ me: Identity }} props */
function Rights({ me }) {
  const sign = (/** @type {boolean} */ may) => html`<${StatusBadge} status=${may ? "passing" : "none"}>${may ? "Yes" : "No"}<//>`;
  return html`<table class="plain">
    <caption>${me.kind === "anonymous" ? "Without a token" : me.name} (${me.text}) may, for all names:</caption>
    <thead><tr><th scope="col">Resource</th><th scope="col">Read</th><th scope="col">Change</th></tr></thead>
    <tbody>
      ${Object.entries(me.rights).map(
        ([resource, { read, write }]) =>
          html`<tr key=${resource}><th scope="row">${RESOURCES[/** @type {keyof typeof RESOURCES} */ (resource)]}</th><td>${sign(read)}</td><td>${sign(write)}</td></tr>`,
      )}
    </tbody>
  </table>`;
}
