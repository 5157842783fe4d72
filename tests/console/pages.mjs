// Lists, search, deep links, keys and live data, with 300 services.

import assert from "node:assert/strict";
import { accessible, api, drive, node, until } from "./browser.mjs";

/** Registers a service on a node without an agent, so that its checks keep the given status. */
const register = (Node, Service, Status, Output = "") =>
  api("PUT", "/v1/catalog/register", {
    Node, Address: "10.0.0.7", Service: { Port: 80, ...Service },
    Check: { CheckID: `c:${Service.ID}`, Name: "port 80", ServiceID: Service.ID, Status, Output },
  });

const bulk = Array.from({ length: 300 }, (_, at) => ({ ID: `s-${at}`, Service: `shop-${at}`, Tags: [`v${at % 3}`], Meta: { team: at % 2 ? "a b" : "c" } }));
for (let at = 0; at < bulk.length; at += 30) await Promise.all(bulk.slice(at, at + 30).map((service, place) => register(`edge-${(at + place) % 9}`, service, "passing")));
await register("edge-1", { ID: "pay-1", Service: "pay" }, "critical", "connection refused");
await register("edge-2", { ID: "pay-2", Service: "pay" }, "passing");

await drive(async (page) => {
  const title = (text) => page.getByRole("heading", { level: 1, name: text, exact: true }).waitFor();

  await page.goto(`${node}/ui/`);
  await title("Overview");
  assert.match(page.url(), /\/ui\/dc1\/overview$/);
  await page.getByRole("link", { name: "pay-1 on edge-1" }).waitFor();
  await page.getByText("port 80: connection refused").waitFor();
  await accessible(page);

  // The list: the most urgent first, few elements for many rows, filters, sorting.
  await page.keyboard.press("g");
  await page.keyboard.press("s");
  await title("Services");
  const rows = page.locator("tbody tr[data-row]");
  await rows.first().getByText("pay", { exact: true }).waitFor();
  assert.ok((await rows.count()) < 100, "only rows near the screen have elements");
  await accessible(page);
  await page.keyboard.press("/");
  await page.keyboard.type("tag:v1 meta.team=c shop");
  await page.getByText("50 of 302 services").waitFor();
  await page.waitForURL(/filter=tag.*shop$/);
  await page.reload();
  await page.getByText("50 of 302 services").waitFor();
  await page.getByRole("searchbox", { name: "Filter services" }).fill("status:critical");
  await page.getByText("1 of 302 services").waitFor();
  await page.getByRole("searchbox", { name: "Filter services" }).fill("");
  await page.getByRole("button", { name: "Service", exact: true }).click();
  await page.getByRole("columnheader", { name: "Service" }).and(page.locator("[aria-sort=ascending]")).waitFor();
  await rows.first().getByText("consul").waitFor();

  // By keyboard from the list to an instance.
  await page.getByRole("button", { name: "Status" }).click();
  await rows.first().getByText("pay", { exact: true }).waitFor();
  await page.keyboard.press("j");
  await page.locator("a.row-link:focus").waitFor();
  await page.keyboard.press("j");
  await page.keyboard.press("k");
  await page.keyboard.press("Enter");
  await title("pay");
  await accessible(page);
  await page.keyboard.press("j");
  await page.keyboard.press("Enter");
  await title("pay-1");
  await page.getByText("connection refused").first().waitFor();
  await accessible(page);

  // A change by the API is on the screen at once, without a new page.
  await page.evaluate(() => (globalThis.samePage = true));
  await register("edge-1", { ID: "pay-1", Service: "pay" }, "passing", "accepted");
  const changed = Date.now();
  await page.getByText("accepted").first().waitFor();
  const delay = Date.now() - changed;
  // It takes some 0.2 s; other suites may use the machine.
  assert.ok(delay < 2000, `the change took ${delay} ms`);
  assert.ok(await page.evaluate(() => globalThis.samePage));

  // Search.
  await page.keyboard.press("Control+k");
  await page.keyboard.type("shop-29");
  await page.getByRole("option", { name: /shop-299/ }).waitFor();
  await accessible(page);
  await page.keyboard.press("Enter");
  await title("shop-29");

  // Links of Consul's console.
  for (const [path, heading] of [
    ["dc1/services/pay", "pay"], ["dc1/services/pay/instances", "pay"], ["dc1/services/pay/routing", "pay"],
    ["dc1/services/pay/instances/edge-2/pay-2/health-checks", "pay-2"], ["dc1/nodes", "Nodes"], ["dc1/nodes/edge-1", "edge-1"],
    ["dc1/nodes/edge-1/health-checks", "edge-1"],
  ]) {
    await page.goto(`${node}/ui/${path}`);
    await title(heading);
    await page.locator("main .loading").first().waitFor({ state: "detached" });
    await accessible(page);
  }
  await page.goto(`${node}/ui/dc1/nothing/here`);
  await page.getByText("The console has no page nothing/here.").waitFor();
  await page.goto(`${node}/ui/dc9/services`);
  await page.getByText("This cluster is the datacenter dc1, not dc9.").waitFor();

  // Nothing is wider than a telephone, and the menu works there.
  await page.setViewportSize({ width: 390, height: 844 });
  for (const path of ["overview", "services", "services/pay", "services/pay/instances/edge-2/pay-2", "nodes", "nodes/edge-1"]) {
    await page.goto(`${node}/ui/dc1/${path}`);
    await page.getByRole("heading", { level: 1 }).waitFor();
    await page.locator("main .loading").first().waitFor({ state: "detached" });
    assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `${path} is too wide`);
  }
  await page.getByRole("button", { name: "Menu" }).click();
  await page.getByRole("link", { name: "Services" }).click();
  await title("Services");

  // One flapping check costs few requests.
  await page.locator("tbody tr[data-row]").first().waitFor();
  const requests = [];
  page.on("request", (request) => requests.push(request.url()));
  const start = Date.now();
  let flips = 0;
  await until("four seconds with a change each", async () => {
    if (Date.now() - start < flips * 1000) return false;
    if (flips === 4) return true;
    await register("edge-1", { ID: "pay-1", Service: "pay" }, flips++ % 2 ? "passing" : "critical");
  });
  const rate = requests.length / ((Date.now() - start) / 1000);
  assert.ok(rate <= 5, `${rate} requests a second: ${requests.join(" ")}`);
});
