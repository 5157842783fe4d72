// @ts-check
// Starts the console.

import * as keys from "../lib/keys.js";
import * as live from "../lib/live.js";
import { go, link, place, start as startRouter } from "../lib/router.js";
import { html, render } from "../lib/ui.js";
import { App } from "./app.js";

/** The way to `/ui/` leads to the overview of the datacenter, which only the server can name. */
async function enter() {
  for (;;) {
    try {
      await live.identify();
      break;
    } catch {
      await new Promise((done) => setTimeout(done, 1000));
    }
  }
  const { datacenter, path } = place.peek();
  if (!datacenter || (datacenter === live.self.peek().datacenter && !path)) go(link`overview`, { replace: true });
}

startRouter();
keys.start();
live.start();
enter();
const root = /** @type {HTMLElement} */ (document.getElementById("app"));
root.replaceChildren();
render(html`<${App} />`, root);
