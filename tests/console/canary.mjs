// At a client agent: a first split by hand; it begins to fail, is found from the overview, and its rule is rolled back.

import assert from "node:assert/strict";
import { accessible, api, drive, fits, harness, until } from "./browser.mjs";
import { callCheckout, deploy } from "./checkout.mjs";

await deploy(1, "v1", 5);
await deploy(2, undefined, 5);
await callCheckout(30);
const agent = await harness("address agent");
const timeline = (at) => api("GET", `${at}/v1/traffic/timeline?service=checkout`);

await drive(async (page, { expect }) => {
  // The editor asks whether the server would accept the rule before its prerequisites exist.
  expect(/(400|500).*\/v1\/config\?cas=18446744073709551615/);
  const press = (name) => page.getByRole("button", { name, exact: true }).click();
  const dialog = page.getByRole("dialog");
  const weights = async () => (await api("GET", "/v1/config/service-splitter/checkout")).Splits.map(({ Weight }) => Weight);

  await until("the first report", async () => (await api("GET", "/v1/traffic")).Edges.length);
  const canary = await deploy(3, "v2", 60);
  await page.goto(`${agent}/ui/dc1/services/checkout/routing`);
  await page.getByText("3 of 3 instances usable").waitFor();
  await page.locator(".card").filter({ hasText: "2. Split" }).getByRole("button", { name: "Add" }).click();
  await press("Add a target");
  await dialog.getByLabel("Percent").first().fill("90");
  for (const [at, subset] of ["not-v2", "v2"].entries()) await dialog.getByLabel("Subset", { exact: true }).nth(at).fill(subset);
  for (const text of ["2 of 2 instances usable", "1 of 1 instances usable", "changes from tcp to http"]) await dialog.getByText(text).waitFor();
  await fits(page, "canary");
  await press("Save");
  await page.getByText("The protocol is http.").waitFor();
  await dialog.waitFor({ state: "detached" });
  assert.deepEqual(await weights(), [90, 10]);
  await page.locator(".card").filter({ hasText: "2. Split" }).getByRole("button", { name: "Edit" }).click();
  await dialog.getByLabel("Percent").first().fill("50");
  await press("Save");
  await dialog.waitFor({ state: "detached" });
  await fits(page, "routing");

  // Two clicks lead from the overview to the instance.
  canary.failing = 0.5;
  await page.goto(`${agent}/ui/dc1/overview`);
  await page.locator(".urgent").getByRole("link", { name: "checkout", exact: true }).click();
  await until("the errors in the timeline", async () => (await timeline(agent)).Instances[0]?.ErrorShare.at(-1) > 0.1);
  const charts = page.getByRole("region", { name: "Last hour" });
  const failing = charts.getByRole("row").filter({ has: page.locator(".critical") }).getByRole("link");
  assert.equal(await failing.textContent(), "checkout-3");
  await charts.getByRole("row", { name: /^checkout-1 100 % .* ms/ }).waitFor();
  for (const text of [/registered$/, "Split changed", "when this leader got its first report"]) await charts.getByText(text).first().waitFor();
  assert.equal(await charts.locator("path.line").count(), 3 * 4);
  for (const kind of ["deployment", "rule"]) assert.ok(await charts.locator(`path.${kind}`).count(), kind);
  await accessible(page);
  await fits(page, "charts");
  await failing.click();
  await page.getByRole("heading", { level: 1, name: "checkout-3" }).waitFor();
  await until("the instance's own lines", async () => (await charts.locator("path.line").count()) === 3);
  await fits(page, "instance");
  const [{ ID, LatencyMs }] = (await timeline(agent)).Instances;
  assert.ok(ID === "checkout-3" && LatencyMs.at(-1) > 50, `${ID} ${LatencyMs}`);

  await page.goto(`${agent}/ui/dc1/services/checkout/history`);
  const rollBack = page.getByRole("region", { name: "Split" }).getByRole("button", { name: "Roll back" });
  await rollBack.waitFor();
  await fits(page, "rule-history");
  await rollBack.click();
  await dialog.getByRole("cell", { name: /Added: +"Weight": 90/ }).waitFor();
  await dialog.getByRole("button", { name: "Roll back" }).click();
  await dialog.waitFor({ state: "detached" });
  assert.deepEqual(await weights(), [90, 10]);

  // The unit tests of the leader reach its bound; here only the report says so.
  const json = { ...(await timeline(agent)), ShortenedBy: "memory" };
  await page.route("**/v1/traffic/timeline?*", (route) => route.fulfill({ json }));
  await page.getByRole("tab", { name: "Instances" }).click();
  await charts.getByText("to stay within its memory limit").waitFor();
});
