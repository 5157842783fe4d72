// From a service to single calls; callers from outside; and the story of instances in the last changes.

import assert from "node:assert/strict";
import { accessible, api, drive, fits, node, until } from "./browser.mjs";

const TRACE = "4bf92f3577b34da6a3ce929d0e0e4736";
const MARKUP = "GET /<img src=x onerror=alert(1)>";

// The change log joins writes that follow each other closely.
async function logged(path, body) {
  const newest = async () => JSON.stringify(await api("GET", "/v1/changes?limit=1"));
  const before = await newest();
  await api("PUT", path, body);
  await until("a row of the change log", async () => (await newest()) !== before);
}
const register = (ID, Status, Output = "") =>
  logged("/v1/catalog/register", {
    Node: "edge", Address: "192.0.2.1",
    Service: { Service: "search", ID, Port: 80, Meta: { version: ID === "search-1" ? "1.4.0" : "1.5.0" } },
    Check: { CheckID: `beat:${ID}`, Name: "Service 'search' beat", ServiceID: ID, Status, Output },
  });
for (const ID of ["search-1", "search-2", "search-3", "search-4"]) for (const status of ["critical", "passing"]) await register(ID, status);
await register("search-3", "critical", "draining: finishing requests before leaving");
await logged("/v1/catalog/deregister", { Node: "edge", ServiceID: "search-3" });
await register("search-4", "critical", "connection refused");
await register("search-5", "critical");
await register("search-6", "passing");
await logged("/v1/catalog/deregister", { Node: "edge", ServiceID: "search-6" });
await api("PUT", "/v1/catalog/register", { Node: "edge", Address: "192.0.2.1", Service: { Service: "redis", Port: 6379 } });
await api("PUT", "/v1/catalog/register", { Node: "edge", Address: "192.0.2.1", Service: { Service: "mail", Port: 25 } });
for (const Protocol of ["tcp", "http"]) await api("PUT", "/v1/config", { Kind: "service-defaults", Name: "search", Protocol });

const durations = (bucket, calls) => Array.from({ length: 16 }, (_, at) => (at === bucket ? calls : 0));
const instance = { ID: "search-1", Node: "edge" };
const Calls = {
  Service: "search", Calls: 110, Errors: 10, Durations: durations(3, 110),
  Endpoints: [{ ...instance, Calls: 110, Errors: 10, LatencyUs: 42000 }],
  Routes: [{ Route: "GET /items/*", Calls: 90, Durations: durations(3, 90) }, { Route: "GET /export", Calls: 10, Durations: durations(10, 10) }, { Route: MARKUP, Calls: 10, Errors: 10 }],
  Samples: [{ ...instance, Route: "GET /export", Status: 200, DurationUs: 870000, TraceID: TRACE }, { ...instance, Route: MARKUP, Status: 500, Cause: "status 500", DurationUs: 3000 }],
};
const Services = [{ Service: "redis", Connections: { Open: 8, SentBytes: 60000, ReceivedBytes: 9000000 } }];
const report = () => api("PUT", "/v1/traffic", { Caller: "search", Process: "p", PeriodMs: 5000, Services, Served: [{ Calls }] });
await report();
setInterval(report, 5000);

await drive(async (page) => {
  const row = (name) => page.getByRole("row", { name }).first();

  await page.goto(`${node}/ui/dc1/services/search`);
  await row(/^search-1 .* 1\.4\.0/).waitFor();
  await fits(page, "instances");

  await page.getByRole("tab", { name: "Calls", exact: true }).click();
  for (const name of [/^GET \/export 100 % 2.0 750 ms/, /^search-1 edge 90.9 % 22.0 42.0 ms/, /\(outside\) search-1 GET \/<img .* 500 3.0 ms/]) await row(name).waitFor();
  assert.equal(await page.locator("main img").count(), 0);
  await accessible(page);
  await fits(page, "calls");
  await page.getByRole("button", { name: "GET /export" }).click();
  await page.getByText("None was reported.").waitFor();
  await row(new RegExp(`GET /export 200 870 ms ${TRACE}`)).waitFor();

  await page.getByRole("tab", { name: "History" }).click();
  await page.getByText('Protocol "tcp" → "http"').waitFor();
  await fits(page, "history");

  await page.goto(`${node}/ui/dc1/topology`);
  await row(/^\(outside\) search 90.9 %/).waitFor();
  await row(/^search redis .* 8 12.0 kB\/s 1.8 MB\/s/).waitFor();
  await accessible(page);
  await fits(page, "topology");

  await page.goto(`${node}/ui/dc1/overview`);
  await page.getByText("1 service not reported").waitFor();
  const lines = page.locator(".changes li > span").filter({ hasText: "search" });
  await lines.first().waitFor();
  assert.deepEqual((await lines.allTextContents()).map((line) => line.replace(" on edge", "")), [
    "Deregistered search-6", "Started search-6",
    "Starting search-5", "Failed search-4: connection refused", "Stopped search-3",
    "Started search-4", "Started search-3", "Started search-2", "Started search-1",
  ]);
  assert.equal(await page.locator(".changes .critical").count(), 1);
  await accessible(page);
  await fits(page, "overview");
});
