// @ts-check
// The frame around every page: navigation, top bar, and the page that the URL names.

import { connection, self } from "../lib/live.js";
import { addShortcuts } from "../lib/keys.js";
import { currentDatacenter, currentPath, go, link, match } from "../lib/router.js";
import { html, useEffect, useErrorBoundary, useState } from "../lib/ui.js";
import { Dialogs } from "../parts/action.js";
import { Icon } from "../parts/icon.js";
import { Notices } from "../parts/notice.js";
import { Empty } from "../parts/page.js";
import { routes } from "../routes/all.js";
import { Connection } from "./connection.js";
import { Help } from "./help.js";
import { Palette } from "./palette.js";
import { Settings } from "./settings.js";
import { TokenButton } from "./token.js";
import { Where } from "./where.js";

/** @typedef {import("../lib/router.js").Route} Route */

/** @param {string} path */
function find(path) {
  for (const route of routes) {
    const params = match(route.path, path);
    if (params) return { route, params };
  }
  return null;
}

export function App() {
  const [menu, setMenu] = useState(false);
  const [dialog, setDialog] = useState(/** @type {"search" | "help" | null} */ (null));
  const [path, datacenter] = [currentPath.value, currentDatacenter.value];
  const found = find(path);
  const section = found && (found.route.section ?? found.route.path.split("/")[0]);

  useEffect(() => setMenu(false), [path]);
  useEffect(() => {
    const listen = (/** @type {KeyboardEvent} */ event) => {
      if ((event.ctrlKey || event.metaKey) && event.key.toLowerCase() === "k") {
        event.preventDefault();
        setDialog("search");
      }
    };
    document.addEventListener("keydown", listen);
    const remove = addShortcuts([
      { keys: "?", label: "Show all keys", run: () => setDialog("help") },
      ...routes.flatMap(({ path, nav }) =>
        nav?.key ? [{ keys: `g ${nav.key}`, label: `Go to ${nav.label.toLowerCase()}`, run: () => go(link([path])) }] : [],
      ),
    ]);
    return () => {
      document.removeEventListener("keydown", listen);
      remove();
    };
  }, []);

  const focusMain = () => document.querySelector("main")?.focus();
  return html`
    <button type="button" class="skip" onClick=${focusMain}>Skip to the page</button>
    <header class="bar">
      <button type="button" class="icon-button menu" aria-label="Menu" aria-expanded=${menu} onClick=${() => setMenu(!menu)}><${Icon} name=${menu ? "close" : "menu"} /></button>
      <a class="brand" href=${link`overview`}><img src="icon.svg" alt="" width="20" height="20" />Callboard</a>
      <${Where} path=${routes.find(({ path, nav }) => nav && path.split("/")[0] === section)?.path ?? "overview"} />
      <button type="button" class="search" onClick=${() => setDialog("search")}><${Icon} name="search" /><span>Search</span><kbd>Ctrl K</kbd></button>
      <${Connection} />
      <${TokenButton} />
      <${Settings} help=${() => setDialog("help")} />
    </header>
    <nav class=${menu ? "open" : ""} aria-label="Pages">
      ${routes.map(
        ({ path, nav }) =>
          nav &&
          html`<a key=${path} href=${link([path])} aria-current=${path.split("/")[0] === section ? "page" : undefined}><${Icon} name=${nav.icon} />${nav.label}</a>`,
      )}
    </nav>
    <main tabindex="-1" class=${connection.value.state === "away" || !connection.value.leader ? "away" : ""}>
      ${
        datacenter && datacenter !== self.value.datacenter
          ? html`<${Unknown} what=${`This cluster is the datacenter ${self.value.datacenter}, not ${datacenter}.`} />`
          : found
            ? html`<${Page} key=${found.route.path} ...${found} />`
            : path && html`<${Unknown} what=${`The console has no page ${path}.`} />`
      }
    </main>
    ${dialog === "search" && html`<${Palette} close=${() => setDialog(null)} />`}
    ${dialog === "help" && html`<${Help} close=${() => setDialog(null)} />`}
    <${Dialogs} />
    <${Notices} />
  `;
}

/** @param {{ what: string }} props */
function Unknown({ what }) {
  return html`<${Empty} icon="none" title="No such page"><p>${what}</p><p><a href=${link`overview`}>Go to the overview</a></p><//>`;
}

/** @type {Map<Route, any>} */
const loaded = new Map();

/**
 * Imports the module of a page, then shows it.
 * @param {{ route: Route, params: Record<string, string> }} props
 */
function Page({ route, params }) {
  const [, setReady] = useState(false);
  const [problem, setProblem] = useState(/** @type {unknown} */ (null));
  const [broken] = useErrorBoundary((error) => console.error(error));
  useEffect(() => {
    if (loaded.has(route)) return;
    route.load().then((page) => {
      loaded.set(route, page.default);
      setReady(true);
    }, setProblem);
  }, []);
  const title = typeof route.title === "string" ? route.title : route.title(params);
  useEffect(() => {
    document.title = `${title} · Callboard`;
  }, [title]);
  if (problem || broken) {
    return html`<${Empty} icon="critical" title="This page does not work">
      <p>${String(problem ?? broken)}</p>
      <p>The server may have another release now. <button type="button" class="button" onClick=${() => location.reload()}>Load the page again</button></p>
    <//>`;
  }
  const View = loaded.get(route);
  // Another object is a new page; another tab of it is not.
  const { tab, ...object } = params;
  return View ? html`<${View} key=${JSON.stringify(object)} params=${params} />` : null;
}
