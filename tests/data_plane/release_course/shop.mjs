// One part of a shop: visitors → edge → web → api → stock.
// Arguments: the part, and what is special about its version. Files in the directory are the shared state.

import { once } from "node:events";
import { existsSync, writeFileSync } from "node:fs";
import http from "node:http";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";

const [part, special] = process.argv.slice(2);

/** Follows redirects, and returns the status and the body. */
async function get(port, path) {
  const [response] = await once(http.get({ host: "127.0.0.1", port, path }), "response");
  const body = await text(response);
  return response.headers.location ? get(port, response.headers.location) : [response.statusCode, body];
}

/** The build of `front` is in the names of its assets. The second one is loaded later. */
const PAGE = `<!doctype html><link rel="icon" href="data:,"><body>${special}<script type="module" src="/assets/main-${special}.js"></script>`;
const ASSETS = {
  [`/assets/main-${special}.js`]: `window.more = async () => (await import("./more-${special}.js")).default;`,
  [`/assets/more-${special}.js`]: `export default "${special}";`,
};

let requests = 0;
/** The calls to `stock` in the last two seconds. */
let load = 0;

// Each returns the status, and maybe the body and the headers.
const parts = {
  front(path) {
    if (path === "/") return [200, PAGE, { "content-type": "text/html" }];
    return path in ASSETS ? [200, ASSETS[path], { "content-type": "text/javascript" }] : [404];
  },

  async web(path) {
    const [status, body] = await get(process.env.API_PORT, path);
    if (status === 404) return [200, "nothing"];
    return status === 200 ? [200, JSON.parse(body).price.toFixed(2)] : [502];
  },

  async api(path) {
    if (special === "writes-bad-data") writeFileSync("bad-data", "");

    if (path === "/checkout") {
      if (special === "fails-checkout" || existsSync("bad-data")) return [500];
      if (special === "no-checkout") return [404];
      if (special === "moves-checkout") return [301, "", { location: "/" }];
      if (special === "asks-for-login") return [302, "", { location: "/" }];
      if (special === "slow-checkout") await sleep(2000);
      if (special === "hangs-in-checkout") await sleep(600_000);
    }

    if (special === "stalls" && ++requests % 10 === 0) await sleep(3000);
    if (special === "caches" && ++requests % 5 > 0) return [200, JSON.stringify({ price: 5 })];
    if (special === "looks-up") await get(process.env.STOCK_PORT, `/coupons/${++requests}`);
    if (special === "asks-six-times") for (let more = 0; more < 5; more++) get(process.env.STOCK_PORT, "/count");

    // It does without the stock if that fails.
    await get(process.env.STOCK_PORT, special === "calls-wrongly" ? "/count?format=new" : "/count");
    return [200, JSON.stringify(special === "renames-field" ? { cost: 5 } : { price: 5 })];
  },

  stock(path) {
    if (path.startsWith("/coupons/")) return [path.endsWith("0") ? 200 : 404];
    load += 1;
    setTimeout(() => (load -= 1), 2000);
    return sleep(special === "small" && load > 20 ? 1500 : 50, [path === "/count" && !existsSync("outage") ? 200 : 500]);
  },
};

async function serve(request, response) {
  try {
    const [status, body, headers] = await parts[part](request.url);
    response.writeHead(status, headers).end(body);
  } catch (error) {
    response.writeHead(500).end(String(error));
  }
}

if (part === "visitors") {
  let visits = 0;
  setInterval(() => get(special, visits++ % 5 < 2 ? "/checkout" : "/").catch(console.error), 200);
} else if (part === "stranger") {
  setInterval(() => get(process.env.STOCK_PORT, "/count").catch(console.error), 200);
} else {
  http.createServer(serve).listen(process.env.PORT, "127.0.0.1").keepAliveTimeout = 0;
}
