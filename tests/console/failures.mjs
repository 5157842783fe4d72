// Failing calls on every page that leads with the success rate. The harness has 60 % of the calls to `api` answered with 500.

import assert from "node:assert/strict";
import { accessible, api, drive, node } from "./browser.mjs";

const ABOUT_40 = /\b[34]\d\.\d %/;

for (const [Service, ID] of [["db", "db-1"], ["db", "db-2"], ["cart", "cart-1"]]) {
  await api("PUT", "/v1/catalog/register", { Node: "edge", Address: "192.0.2.1", Service: { Service, ID, Port: 80 } });
}
// Callers have left `db-2`, which hangs, so `db` looks well; `cart` has a single error.
const Services = [
  { Service: "db", Calls: 5, Endpoints: [{ ID: "db-1", Node: "edge", Calls: 5 }, { ID: "db-2", Node: "edge", Ejected: "outlier" }] },
  { Service: "cart", Calls: 1000, Unanswered: 1 },
];
const report = () => api("PUT", "/v1/traffic", { Caller: "shop", Process: "p", PeriodMs: 5000, Services });
await report();
setInterval(report, 5000);

await drive(async (page) => {
  const row = (name) => page.locator(".rows").getByRole("row", { name });
  const attention = page.locator(".urgent li");

  await page.goto(`${node}/ui/dc1/overview`);
  await attention.first().getByText(/^\d+% of calls fail/).waitFor();
  await page.locator(".figures li").first().getByText("2 services affected").waitFor();
  assert.match(await attention.first().innerText(), /Critical\s+api .*api-\d on n1.*\d+ calls: status 500 on GET \//s);
  assert.match(await attention.last().innerText(), /Warning\s+db 1 instance is ejected\s+db-2 on edge: ejected by shop/);
  await accessible(page);

  await page.goto(`${node}/ui/dc1/services`);
  await page.locator("tr[data-row='0']").getByText(ABOUT_40).waitFor();
  for (const name of [/^api .* Failing/, /^db 100 % Degraded/, /^cart 99.9 % Passing/]) await row(name).waitFor();
  await page.getByRole("searchbox").fill("status:critical");
  await page.getByText("1 of 4 services").waitFor();

  await page.goto(`${node}/ui/dc1/services/db`);
  await page.getByRole("region", { name: "Failing calls" }).getByRole("link", { name: "db-2" }).waitFor();
  for (const name of [/^db-2 – Ejected/, /^db-1 100 % Passing/]) await row(name).waitFor();
  await accessible(page);

  await page.goto(`${node}/ui/dc1/topology`);
  await page.getByRole("button", { name: /^api/ }).getByText(ABOUT_40).waitFor();
  await page.getByRole("button", { name: /^db 100 % success .* 1 ejected/ }).waitFor();
  await row(/^shop cart 99.9 % 200 0.1 %/).waitFor();

  // Figures without a verdict, and then no figures. The state does not depend on what this page can read of them.
  const earlier = { Services: [{ Service: "db", Rate: 1, ErrorShare: 0.6 }], Edges: [], Endpoints: [], Incomplete: false };
  await page.route("**/v1/traffic", (route) => route.fulfill({ json: earlier }));
  await page.goto(`${node}/ui/dc1/services`);
  await row(/^db 40.0 %/).waitFor();
  await page.route("**/v1/traffic", (route) => route.fulfill({ body: "not JSON" }));
  await page.getByText("The success rates cannot be read").waitFor();
  await row(/^db – Degraded/).waitFor();
});
