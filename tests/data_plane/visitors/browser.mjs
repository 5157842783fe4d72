// Visits a site with Chromium, through a network that can be slow or stall, and prints what it saw.
// Arguments: the directory of the npm modules, the port of the edge, and the name of a visit.

import { once } from "node:events";
import { createRequire } from "node:module";
import { connect, createServer } from "node:net";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

const [modules, port, visit] = process.argv.slice(2);
const { chromium } = createRequire(join(modules, "x.js"))("playwright-core");

const network = { oneWayMs: 0, toEdge: new Set() };
const relay = createServer({ noDelay: true }, (client) => {
  const edge = connect({ port, host: "127.0.0.1", noDelay: true });
  network.toEdge.add(edge);
  carry(client, edge);
  carry(edge, client);
}).listen(0, "127.0.0.1");
await once(relay, "listening");

function carry(from, to) {
  from.on("data", (bytes) => setTimeout(() => to.write(bytes), network.oneWayMs));
  from.on("close", () => setTimeout(() => to.end(), network.oneWayMs));
  from.on("error", () => to.destroy());
}

const browser = await chromium.launch({ executablePath: "/usr/bin/chromium", args: ["--ignore-certificate-errors"] });

async function newVisitor(path) {
  const page = await (await browser.newContext()).newPage();
  await page.goto(`https://shop.localhost:${relay.address().port}${path}`, { timeout: 120_000 });
  return page;
}

const read = (page, path, init) => page.evaluate(async ([path, init]) => (await fetch(path, init)).text(), [path, init]);

const visits = {
  // Prints the orders of visitors who keep their tabs open, and return after all others have come.
  async idle() {
    const pages = [];
    while (pages.length < 6) pages.push(await newVisitor("/"));
    for (const [id, page] of pages.entries()) await read(page, `/orders/${id}`, { method: "POST" });
    return Object.values(JSON.parse(await read(pages[0], "/orders"))).join("");
  },

  // Prints how often an order has run, during which the visitor typed into a search box without a network.
  async stall() {
    const page = await newVisitor("/");
    const order = read(page, "/orders/1?ms=10000", { method: "POST" });
    while ((await read(page, "/orders")) === "{}") await sleep(50);

    for (const socket of network.toEdge) socket.cork();
    await page.evaluate(async () => {
      for (let key = 0; key < 100; key++) {
        await fetch(`/search?q=${key}`, { signal: AbortSignal.timeout(30) }).catch((cancelled) => cancelled);
      }
    });
    for (const socket of network.toEdge) socket.uncork();
    return `${await order} ${await read(page, "/orders")}`;
  },

  // Prints how many visitors have changed their instance.
  async sticky() {
    let moved = 0;
    for (let visitor = 0; visitor < 4; visitor++) {
      const page = await newVisitor("/products/1");
      const texts = [await page.innerText("body")];
      for (const path of ["/cart/1", "/account/1", "/"]) texts.push(await read(page, path));
      moved += new Set(texts.map((text) => text.split(" ")[0])).size > 1;
    }
    return moved;
  },

  // Prints the seconds for 10 MB, with a round trip of 100 ms.
  async upload() {
    network.oneWayMs = 50;
    const page = await newVisitor("/");
    return page.evaluate(async () => {
      const begun = performance.now();
      const response = await fetch("/orders/1", { method: "POST", body: new Blob([new Uint8Array(10e6)]) });
      return `${await response.text()} after ${((performance.now() - begun) / 1000).toFixed(1)} s`;
    });
  },
};

console.log(String(await visits[visit]()));
await browser.close();
process.exit();
