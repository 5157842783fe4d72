// @ts-check
// Search over pages, services, nodes and what other pages add.

import { go, link } from "../lib/router.js";
import { html, useEffect, useRef, useState } from "../lib/ui.js";
import { Dialog } from "../parts/action.js";
import { finders, routes } from "../routes/all.js";

/** @typedef {{ kind: string, label: string, href: string, detail?: string }} Found */
/** @typedef {(text: string) => Promise<Found[]>} Finder gets lower-case text; may fail without permission */

const SHOWN_MAX = 60;

/** @param {string} text */
async function search(text) {
  const pages = routes
    .filter(({ nav }) => nav?.label.toLowerCase().includes(text))
    .map(({ path, nav }) => ({ kind: "Page", label: nav?.label ?? "", href: link([path]) }));
  if (!text) return pages;
  const answers = await Promise.allSettled(finders.map((find) => find(text)));
  const found = answers.flatMap((answer) => (answer.status === "fulfilled" ? answer.value : []));
  const order = (/** @type {Found} */ { label }) => {
    const name = label.toLowerCase();
    return name === text ? 0 : name.startsWith(text) ? 1 : 2;
  };
  return [...pages, ...found].sort((a, b) => order(a) - order(b) || a.label.length - b.label.length).slice(0, SHOWN_MAX);
}

/** @param {{ close: () => void }} props */
export function Palette({ close }) {
  const [text, setText] = useState("");
  const [found, setFound] = useState(/** @type {Found[]} */ ([]));
  const [chosen, setChosen] = useState(0);
  const list = useRef(/** @type {HTMLUListElement | null} */ (null));
  useEffect(() => {
    let current = true;
    const timer = setTimeout(
      () =>
        search(text.trim().toLowerCase()).then((all) => {
          if (!current) return;
          setFound(all);
          setChosen(0);
        }),
      text ? 120 : 0,
    );
    return () => {
      current = false;
      clearTimeout(timer);
    };
  }, [text]);
  useEffect(() => list.current?.querySelector("[aria-selected=true]")?.scrollIntoView({ block: "nearest" }), [chosen]);
  const open = (/** @type {Found | undefined} */ one) => {
    if (!one) return;
    close();
    go(one.href);
  };
  const press = (/** @type {KeyboardEvent} */ event) => {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (step) {
      event.preventDefault();
      setChosen((now) => Math.min(Math.max(now + step, 0), found.length - 1));
    } else if (event.key === "Enter") {
      event.preventDefault();
      open(found[chosen]);
    }
  };
  return html`<${Dialog} title="Search" close=${close}>
    <input
      type="search"
      class="palette"
      role="combobox"
      aria-expanded="true"
      aria-controls="found"
      aria-activedescendant=${found.length ? `found-${chosen}` : undefined}
      aria-label="Search pages, services, nodes and keys"
      placeholder="Service, node, key or page"
      value=${text}
      autofocus
      autocomplete="off"
      spellcheck=${false}
      onInput=${(/** @type {{ currentTarget: HTMLInputElement }} */ event) => setText(event.currentTarget.value)}
      onKeyDown=${press}
    />
    <ul id="found" class="found" role="listbox" aria-label="Found" ref=${list}>
      ${found.map(
        (one, at) =>
          html`<li key=${`${one.kind} ${one.href}`} id="found-${at}" role="option" aria-selected=${at === chosen} onMouseMove=${() => setChosen(at)} onClick=${() => open(one)}>
            <span class="label">${one.label}</span>${one.detail && html`<span class="soft">${one.detail}</span>`}<span class="kind">${one.kind}</span>
          </li>`,
      )}
    </ul>
    ${text && !found.length && html`<p class="soft none-found">Nothing has this text in its name.</p>`}
  <//>`;
}
