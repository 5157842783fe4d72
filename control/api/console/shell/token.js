// @ts-check
// The access token of this tab, and what it may do.

import { readOnly, setToken, token } from "../lib/api.js";
import { identity, RESOURCES, tokenDialog, whoAmI } from "../lib/identity.js";
import { connection, identify, self } from "../lib/live.js";
import { html, useEffect, useRef, useState } from "../lib/ui.js";
import { Dialog } from "../parts/action.js";
import { Icon } from "../parts/icon.js";
import { StatusBadge } from "../parts/status.js";

/** @typedef {import("../lib/identity.js").Identity} Identity */

/** The button in the top bar. It keeps `identity` current. */
export function TokenButton() {
  const [secret, me, open] = [token.value, identity.value, tokenDialog.value];
  const { acl } = self.value;
  const checked = useRef(secret);
  useEffect(() => {
    if (!acl) return;
    let current = true;
    const isNew = checked.current !== secret;
    if (isNew) identity.value = null;
    const unchecked = (/** @type {Error} */ { message }) =>
      /** @type {Identity} */ ({ kind: "unchecked", name: "", text: message, rights: {} });
    whoAmI()
      .catch(unchecked)
      .then((found) => {
        if (!current) return;
        [identity.value, checked.current] = [found, secret];
        if (isNew && found.kind === "token" && open === "sign-in") tokenDialog.value = null;
      });
    return () => {
      current = false;
    };
  }, [secret, open, acl, connection.value]);
  if (!acl) return readOnly.value ? html`<span class="tag">Read-only</span>` : null;
  const label = me?.kind === "unknown" ? "Unknown token" : secret ? me?.name || "Token" : "No token";
  return html`
    ${readOnly.value && html`<span class="tag">Read-only</span>`}
    <button type="button" class="token" onClick=${() => (tokenDialog.value = "rights")}><${Icon} name="key" /><span>${label}</span></button>
    ${open && html`<${TokenDialog} me=${me} close=${() => (tokenDialog.value = null)} />`}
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
        ${me?.kind === "unchecked" && html`<div class="problem" role="alert"><strong>The token cannot be checked</strong><span>${me.text}</span></div>`}
        <label class="field">
          <span>Secret ID</span>
          <input type="password" pattern="\\s*[ -~]+\\s*" title="A secret ID has only ASCII characters." value=${text} autocomplete="off" spellcheck=${false} onInput=${(/** @type {{ currentTarget: HTMLInputElement }} */ event) => setText(event.currentTarget.value)} />
          <small>Kept in this tab until it closes, and sent only as a header to this server.</small>
        </label>
        ${me && tokenDialog.value === "rights" && Object.keys(me.rights).length > 0 && html`<${Rights} me=${me} />`}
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
