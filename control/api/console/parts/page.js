// @ts-check
// The frame of a page: heading, tabs, and what stands in place of data that is missing.

import { Refused, token } from "../lib/api.js";
import { time } from "../lib/format.js";
import { mayReadAll } from "../lib/identity.js";
import { go, useQuery } from "../lib/router.js";
import { createContext, html, useContext, useEffect, useState } from "../lib/ui.js";
import { Icon } from "./icon.js";
import { SignIn } from "./sign-in.js";

/**
 * The heading of a page.
 * @param {{ title: any, up?: { label: string, href: string }, facts?: any, children?: any }} props `up` links the page above;
 * `facts` stand below the title; the children are actions
 */
export function Heading({ title, up, facts, children }) {
  return html`<header class="heading">
    <div class="heading-text">
      ${up && html`<a class="up" href=${up.href}>${up.label}</a>`}
      <h1 tabindex="-1">${title}</h1>
      ${facts && html`<div class="facts">${facts}</div>`}
    </div>
    ${children && html`<div class="actions">${children}</div>`}
  </header>`;
}

/**
 * Tabs whose choice is in the URL; the first is shown without one.
 * @param {{
 *   tabs: { key: string, label: any, show: () => any }[], name?: string, chosen?: string, href?: (key: string) => string
 * }} props `name` is the parameter with the choice; with `href`, each tab has a path of its own, and `chosen` is that of the URL
 */
export function Tabs({ tabs, name = "tab", chosen, href }) {
  const [parameter, setParameter] = useQuery(name, tabs[0].key);
  const open = tabs.find(({ key }) => key === (href ? chosen : parameter)) ?? tabs[0];
  const choose = (/** @type {string} */ key) => (href ? go(href(key), { replace: true }) : setParameter(key));
  const move = (/** @type {KeyboardEvent} */ event) => {
    const step = { ArrowRight: 1, ArrowLeft: -1 }[event.key];
    if (!step) return;
    const next = tabs[(tabs.indexOf(open) + step + tabs.length) % tabs.length];
    choose(next.key);
    document.getElementById(`tab-${next.key}`)?.focus();
  };
  return html`<div class="tabs" role="tablist" onKeyDown=${move}>
      ${tabs.map(
        ({ key, label }) =>
          html`<button
            key=${key}
            type="button"
            role="tab"
            id="tab-${key}"
            aria-selected=${key === open.key}
            aria-controls="tab-content"
            tabindex=${key === open.key ? 0 : -1}
            onClick=${() => choose(key)}
          >
            ${label}
          </button>`,
      )}
    </div>
    <div id="tab-content" role="tabpanel" aria-labelledby="tab-${open.key}">${open.show()}</div>`;
}

/** Whether the server left rows out of the data that is shown. */
const Filtered = createContext(false);

/**
 * Shows data, or why there is none.
 * @param {{ data: import("../lib/live.js").Data, what: string, children: (value: any) => any }} props `what` names it: "the
 * services"
 */
export function Show({ data, what, children }) {
  if (data.error instanceof Refused && data.value === undefined) return html`<${Failed} error=${data.error} what=${what} />`;
  if (data.value === undefined) {
    return data.error
      ? html`<${Empty} icon="warning" title="The server does not answer">The page goes on when it does.<//>`
      : html`<div class="loading" aria-busy="true">Reading ${what} …</div>`;
  }
  return html`${data.error instanceof Refused && html`<p class="problem">This is the data of ${time(data.at)}. ${data.error.message}</p>`}
  <${Filtered.Provider} value=${data.filtered}>${children(data.value)}<//>
  ${data.filtered && html`<p class="note filtered"><${Icon} name="lock" /> Some rows are left out, because the token may not read them. <${SignIn} kind="small" /></p>`}`;
}

/** @param {{ error: Refused, what: string }} props */
function Failed({ error, what }) {
  if (error.status === 404) {
    const mayBeHidden = mayReadAll(["service", "node"]) === false;
    return html`<${Empty} icon="none" title="Not found">
      <p>The cluster does not have ${what}${mayBeHidden && ", or the token may not read it"}.</p>
      ${mayBeHidden && html`<p><${SignIn} /></p>`}
    <//>`;
  }
  if (error.status === 403) {
    return html`<${Empty} icon="lock" title="Not permitted">
      <p>${error.message}</p>
      <p><${SignIn} /></p>
    <//>`;
  }
  return html`<${Empty} icon="critical" title="The server refused to show ${what}">${error.message}<//>`;
}

/**
 * An empty state: what is missing, why, and how to fill it.
 * @param {{ title: string, icon?: string, children?: any }} props
 */
export function Empty({ title, icon = "none", children }) {
  return html`<section class="empty"><${Icon} name=${icon} /><h2>${title}</h2>${children && html`<div>${children}</div>`}</section>`;
}

/**
 * Shows an empty state only if the token would have seen the rows: the server leaves unreadable ones out without an error.
 * @param {{ what: string, needs: string[], children: any }} props `needs` are resources of access control
 */
export function IfReadable({ what, needs, children }) {
  const isComplete = !useContext(Filtered) && mayReadAll(needs);
  if (isComplete !== false) return isComplete && children;
  return html`<div class="unreadable"><${Empty} icon="lock" title=${token.value ? `No ${what} that this token may read` : `Sign in to see ${what}`}>
    <p>Access control is on. Seeing all ${what} needs a token with ${needs.map((resource) => `${resource}:read`).join(" and ")}.</p>
    <p><${SignIn} /></p>
  <//></div>`;
}

/**
 * Names with values, as a list.
 * @param {{ of: Record<string, any>, none?: string }} props
 */
export function Properties({ of, none = "None" }) {
  const pairs = Object.entries(of).filter(([, value]) => value !== undefined);
  if (!pairs.length) return html`<p class="soft">${none}</p>`;
  return html`<dl class="properties">${pairs.map(([name, value]) => html`<div key=${name}><dt>${name}</dt><dd>${value}</dd></div>`)}</dl>`;
}

/**
 * A command or other text to copy.
 * @param {{ text: string, label?: string }} props
 */
export function Code({ text, label }) {
  const copy = (/** @type {MouseEvent & { currentTarget: HTMLButtonElement }} */ event) => {
    const button = event.currentTarget;
    navigator.clipboard?.writeText(text).then(() => {
      button.textContent = "Copied";
      setTimeout(() => (button.textContent = "Copy"), 1500);
    });
  };
  return html`<figure class="code">
    ${label && html`<figcaption>${label}</figcaption>`}
    <pre tabindex="0">${text}</pre>
    ${"clipboard" in navigator && html`<button type="button" class="button small" onClick=${copy}>Copy</button>`}
  </figure>`;
}

/**
 * The filter of a page. `/` focuses it.
 * @param {{ value: string, change: (value: string) => void, hint: string, label: string }} props
 */
export function Filter({ value, change, hint, label }) {
  // The field shows a key first. The list follows in the next frame.
  const [typed, setTyped] = useState(/** @type {string | null} */ (null));
  const apply = () => {
    if (typed === null) return;
    change(typed);
    setTyped((now) => (now === typed ? null : now));
  };
  useEffect(apply, [typed]);
  return html`<label class="filter">
    <${Icon} name="search" /><span class="hidden">${label}</span>
    <input
      type="search"
      data-filter
      placeholder=${hint}
      value=${typed ?? value}
      onInput=${(/** @type {{ currentTarget: HTMLInputElement }} */ { currentTarget }) => setTyped(currentTarget.value)}
      onBlur=${apply}
      onKeyDown=${(/** @type {KeyboardEvent & { currentTarget: HTMLInputElement }} */ event) => event.key === "Escape" && event.currentTarget.blur()}
      spellcheck=${false}
      autocomplete="off"
    />
  </label>`;
}
