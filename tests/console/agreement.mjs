// The overview has the figures that callers count themselves, and all pages agree on a service, an instance and an edge.

import { once } from "node:events";
import { createServer } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";
import { api, drive, fits, harness, node, until } from "./browser.mjs";
import { put } from "./fleet.mjs";

// Of 20 requests, two fail for good and one is retried.
let broken = "";
for (const ID of ["cart-1", "cart-2"]) {
  let requests = 0;
  const status = (turn) => (broken ? (broken === ID ? 500 : 200) : turn % 10 === 0 ? 500 : turn % 20 === 5 ? 503 : 200);
  const server = createServer((_, response) => response.writeHead(status(++requests)).end());
  await once(server.listen(0, "127.0.0.1"), "listening");
  await put("/v1/catalog/register", { Node: "shop", Address: "127.0.0.1", Service: { Service: "cart", ID, Port: server.address().port } });
}

await put("/v1/config", { Kind: "service-defaults", Name: "cart", Protocol: "http" });
await put("/v1/config", { Kind: "service-router", Name: "cart", Routes: [{ Destination: { NumRetries: 1, RetryOnStatusCodes: [503] } }] });

const outcomes = [];
async function call(address) {
  const response = await fetch(`http://${address}/cart`);
  await response.text();
  outcomes.push({ at: performance.now(), ok: response.ok });
}
const start = async (name) =>
  (await harness(`sidecar CALLBOARD_CALLER=${name} --control ${node} --admin 127.0.0.1:0 --threads 1 --upstream cart=127.0.0.1:0`)).upstreams.cart;

await drive(async (page) => {
  const row = (name) => page.getByRole("row", { name });
  const tile = (name) => page.locator(".figures li").filter({ hasText: name });
  await page.goto(`${node}/ui/dc1/overview`);

  const web = await start("web");
  setInterval(() => call(web), 50);
  const begun = performance.now();
  const agrees = async () => {
    const length = Math.min(30_000, performance.now() - begun);
    const own = outcomes.filter(({ at }) => at > performance.now() - length);
    const [rate, success] = [(1000 * own.length) / length, (100 * own.filter(({ ok }) => ok).length) / own.length];
    const [, shownSuccess, shownRate] = /([\d.]+) %.*of ([\d.]+) calls/.exec(await tile("Success rate").textContent()) ?? [];
    console.error(`own: ${success} % of ${rate}; shown: ${shownSuccess} % of ${shownRate}`);
    return Math.abs(shownSuccess - success) < 1.5 && Math.abs(shownRate / rate - 1) < 0.15;
  };

  // Each job makes its calls in a moment, and ends.
  const runJob = async () => {
    const job = await start("job");
    for (let made = 0; made < 60; made++) await call(job);
    await harness("stop");
    await sleep(2500);
  };
  while (performance.now() < begun + 20_000) await runJob();
  await until("the callers' own figures", async () => (await agrees()) || runJob());

  broken = "cart-2";
  const unhealthy = async () => (await api("GET", "/v1/status/services")).UnhealthyInstances;
  await until("an ejection", async () => (await unhealthy()).some(({ ID, State }) => ID === broken && State === "ejected"));

  // `cart-1` counts as failing until the problem of the earlier calls ends. That can take a minute,
  // because the jobs make no good calls that would end theirs.
  await until("the number of unhealthy instances", async () => {
    const { length } = await unhealthy();
    return tile("Instances").getByTitle(new RegExp(`^${length} instances? warning$`)).isVisible();
  });
  await tile("Services").getByTitle(/^1 service (warning|critical)$/).waitFor();
  await page.getByText(/^\d+ calls?: status 500 on GET \/cart/).waitFor();
  await fits(page, "agreement-overview");
  for (const [path, shown] of [
    ["services", row(/^cart .* (Degraded|Failing)/)],
    ["services/cart", row(/^cart-2 .*Ejected/)],
    ["services/cart/instances/shop/cart-2", page.getByText("Ejected", { exact: true })],
    ["nodes/shop", row(/^cart-2 Ejected/)],
  ]) {
    await page.goto(`${node}/ui/dc1/${path}`);
    await shown.waitFor();
  }
  await page.goto(`${node}/ui/dc1/services/cart`);
  await row(/^cart-2 .*Ejected/).waitFor();
  await fits(page, "agreement-service");

  // An edge is stopped while it has visitors, and then the only server restarts.
  const { edge } = await harness(`sidecar edge --control ${node} --listen 127.0.0.1:0 --route *=cart`);
  await call(Object.values(edge)[0]);
  await harness("stop");
  const isMissed = async () => {
    await page.goto(`${node}/ui/dc1/services/edge`);
    await page.getByText("Down", { exact: true }).waitFor();
    await page.getByText(/was stopped \d+ s ago while it had visitors/).waitFor();
    await page.getByRole("region", { name: "Routes" }).getByRole("link", { name: "cart" }).waitFor();
  };
  await isMissed();
  await fits(page, "agreement-edge");

  await page.goto("about:blank");
  await harness("kill n1");
  await harness("start n1");
  await until("a leader", () => api("GET", "/v1/status/leader"));
  await isMissed();
});
