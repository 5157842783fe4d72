// @ts-check
// The menu with theme, read-only mode and help.

import { readOnly, setReadOnly } from "../lib/api.js";
import { self } from "../lib/live.js";
import { setTheme, theme } from "../lib/theme.js";
import { html, useEffect, useRef, useState } from "../lib/ui.js";
import { Icon } from "../parts/icon.js";

const THEMES = /** @type {const} */ (["system", "light", "dark"]);

/** @param {{ help: () => void }} props */
export function Settings({ help }) {
  const [open, setOpen] = useState(false);
  const menu = useRef(/** @type {HTMLDivElement | null} */ (null));
  useEffect(() => {
    if (!open) return;
    const leave = (/** @type {Event} */ event) => {
      if (event instanceof KeyboardEvent ? event.key === "Escape" : !menu.current?.contains(/** @type {Node} */ (event.target)))
        setOpen(false);
    };
    document.addEventListener("mousedown", leave);
    document.addEventListener("keydown", leave);
    return () => {
      document.removeEventListener("mousedown", leave);
      document.removeEventListener("keydown", leave);
    };
  }, [open]);
  return html`<div class="settings" ref=${menu}>
    <button type="button" class="icon-button" aria-label="Settings" aria-expanded=${open} onClick=${() => setOpen(!open)}><${Icon} name="theme" /></button>
    ${
      open &&
      html`<div class="popover">
      <fieldset class="choice">
        <legend>Theme</legend>
        ${THEMES.map(
          (choice) =>
            html`<label key=${choice}><input type="radio" name="theme" checked=${theme.value === choice} onChange=${() => setTheme(choice)} /><span>${choice[0].toUpperCase() + choice.slice(1)}</span></label>`,
        )}
      </fieldset>
      <label class="check">
        <input type="checkbox" checked=${readOnly.value} onChange=${(/** @type {{ currentTarget: HTMLInputElement }} */ event) => setReadOnly(event.currentTarget.checked)} />
        <span>Read-only: this browser changes nothing</span>
      </label>
      <button
        type="button"
        class="button"
        onClick=${() => {
          setOpen(false);
          help();
        }}
      >
        Keys <kbd>?</kbd>
      </button>
      ${self.value.version && html`<p class="soft">Compatible with Consul ${self.value.version}</p>`}
    </div>`
    }
  </div>`;
}
