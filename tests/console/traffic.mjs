// Calls through sidecars, at every node and on the pages; then the leader dies under a page that comes from a follower.

import assert from "node:assert/strict";
import { layout } from "../../control/api/console/pages/topology/layout.js";
import { accessible, api, drive, figure, harness, inFleet, until } from "./browser.mjs";
import { leader, shop } from "./fleet.mjs";

// Services that call each other in a circle have a place each.
const circle = layout(["ab", "ba", "bc", "ca", "ad"].map(([Caller, Service]) => ({ Caller, Service })));
assert.equal(new Set([...circle.places.values()].map(({ x, y }) => `${x} ${y}`)).size, 4);
assert.ok(circle.lines.some(({ back }) => back) && circle.lines.every(({ path }) => !path.includes("NaN")));

if (!inFleet) await shop();

await drive(async (page, { expect }) => {
  // On a busy machine, there may be an election at any time.
  const traffic = (at, rest = "") => api("GET", `${at}/v1/traffic${rest}`).catch((error) => console.error(error.message));
  if (!inFleet) expect(/500.*\/v1\//);
  for (const name of ["n1", "n2", "n3", "agent"]) {
    const at = await harness(`address ${name}`);
    await until(`all calls at ${name}`, async () => {
      const edges = (await traffic(at))?.Edges ?? [];
      const to = (service) => edges.find(({ Service }) => Service === service);
      // The script calls `search` at most ten times a second, and it takes 30 ms.
      return edges.length === 6 && to("ledger").ErrorShare === 1 && to("search").P50Ms >= 25 && to("search").Rate < 11 && !to("search").ErrorShare;
    });
  }

  const doomed = await until("a leader", leader);
  const follower = await harness(`address ${doomed === "n1" ? "n2" : "n1"}`);
  await page.goto(`${follower}/ui/dc1/topology`);
  await page.getByRole("row", { name: /payments ledger 0 %/ }).waitFor();
  await page.getByText(/^6 pairs/).waitFor();
  await accessible(page);
  await page.getByRole("button", { name: /^stock/ }).click();
  await page.getByText("2 of 6 pairs").waitFor();
  await page.waitForURL(/service=stock/);
  await page.getByRole("link", { name: "stock" }).first().click();
  await page.getByRole("tab", { name: "Callers" }).click();
  await page.getByRole("link", { name: "storefront" }).waitFor();
  await accessible(page);
  await page.getByRole("link", { name: "checkout" }).click();
  const failing = page.getByRole("row", { name: /stock-2/ });
  // Which rule ejects it first depends on how many calls the other instance has answered by then.
  await failing.getByText(/by 1 process of checkout: (too many calls in a row failed|it does worse than the other instances)/).waitFor();
  assert.equal(await failing.getByText("storefront").count(), 0);
  await page.getByRole("combobox", { name: "Caller" }).selectOption("");
  await failing.getByText("by 1 process of storefront").waitFor();
  await accessible(page);

  await until("the timeline at a follower", async () => (await traffic(follower, "/timeline?service=search"))?.Instances[0]?.LatencyMs.at(-1) >= 25);

  await page.goto(`${follower}/ui/dc1/services/storefront/instances/shop/storefront-1`);
  await page.getByText("In time").waitFor();
  await page.getByRole("button", { name: "Live" }).waitFor();
  await page.evaluate(() => (globalThis.samePage = true));
  if (inFleet) assert.equal(await leader(), doomed, "the machine is quiet enough to keep a leader");
  const killed = performance.now();
  await harness(`kill ${doomed}`);
  if (inFleet) {
    await page.waitForFunction(() => /no contact with a leader.* ago|has a new leader/.test(document.body.textContent));
    figure("the page tells the death of the leader after", performance.now() - killed, 2000, "ms");
  }
  assert.ok(await page.getByText("the application itself").isVisible(), "the data stays");
  await until("the calls at the new leader", async () => (await traffic(follower))?.Edges.length);
  await page.getByRole("button", { name: "Live" }).waitFor();
  await page.getByRole("link", { name: "Topology" }).click();
  await page.getByRole("row", { name: /storefront search/ }).waitFor();
  assert.ok(await page.evaluate(() => globalThis.samePage), "the page was not loaded again");
});
