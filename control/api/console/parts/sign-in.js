// @ts-check
// Opens the dialog of the token from wherever a permission is missing.

import { token } from "../lib/api.js";
import { tokenDialog } from "../lib/identity.js";
import { html } from "../lib/ui.js";

/** @param {{ kind?: string }} props */
export function SignIn({ kind = "primary" }) {
  return html`<button type="button" class="button ${kind}" onClick=${() => (tokenDialog.value = "sign-in")}>${token.value ? "Use another token" : "Sign in"}</button>`;
}
