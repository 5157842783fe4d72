// @ts-check
// Starts the console.

import * as keys from "../lib/keys.js";
import * as live from "../lib/live.js";
import { go, link, place, start as startRouter } from "../lib/router.js";
import { html, render } from "../lib/ui.js";
import { App } from "./app.js";

/** Repeats a step until it succeeds. @param {() => Promise<void>} step @param {(error: unknown) => void} [failed] */
async function persist(step, failed) {
  for (;;) {
    try {
      return await step();
    } catch (error) {
      failed?.(error);
      await new Promise((done) => setTimeout(done, 1000));
    }
  }
}

const root = /** @type {HTMLElement} */ (document.getElementById("app"));
startRouter();
keys.start();
// No page may send a request before it is known for which datacenter.
await persist(
  () => live.chooseDatacenter(place.peek().datacenter),
  (error) => (root.textContent = `Waiting for the list of datacenters. ${error}`),
);
live.start();
root.replaceChildren();
render(html`<${App} />`, root);
await persist(live.identify);
// The way to `/ui/` leads to the overview of the datacenter, which only the server can name.
const { datacenter, path } = place.peek();
if (!datacenter || (datacenter === live.self.peek().datacenter && !path)) go(link`overview`, { replace: true });
