// At a client agent: a release is prepared, started and paused, and aborts itself. A second one is promoted and taken back.

import assert from "node:assert/strict";
import { accessible, api, drive, fits, harness } from "./browser.mjs";
import { callCheckout, deploy } from "./checkout.mjs";
import { put } from "./fleet.mjs";

for (const number of [1, 2]) await deploy(number, "1", 5);
await callCheckout(40);
const agent = await harness("address agent");

await drive(async (page, { expect }) => {
  expect(/400.*\/v1\/release\/checkout/);
  const [dialog, card] = [page.getByRole("dialog"), page.getByRole("region", { name: "Release" })];
  const press = (within, name) => within.getByRole("button", { name, exact: true }).click();
  const confirm = async (name) => {
    await press(dialog, name);
    await dialog.waitFor({ state: "detached" });
  };
  const act = async (name, shown) => {
    await press(card, name);
    await confirm(name);
    await page.getByText(shown).waitFor();
  };

  await page.goto(`${agent}/ui/dc1/services/checkout`);
  await press(page, "Start a release");
  await dialog.getByLabel("Version", { exact: true }).fill("<b>2");
  await dialog.getByLabel("Only keep calls away").check();
  await confirm("Prepare");
  await card.getByText("The release of version <b>2 is prepared").waitFor();
  const canary = await deploy(3, "<b>2", 5);

  await press(page, "Start a release");
  await dialog.getByLabel("Steps").fill("50, 20");
  await press(dialog, "Start");
  await dialog.getByText("rising percentages").waitFor();
  await dialog.getByLabel("Steps").fill("20, 50");
  await dialog.getByLabel("Minimum time").fill("1h");
  await dialog.getByLabel("Routes that are meant to change").fill("GET /old, /v1/**");
  await fits(page, "release-form");
  await confirm("Start");
  assert.deepEqual((await api("GET", "/v1/release/checkout"))[0].ChangedRoutes, ["/v1/**", "GET /old"]);
  const table = card.getByRole("table", { name: "Old and new version" });
  await table.getByRole("row", { name: "Usable instances 1 of 1 2 of 2" }).waitFor();
  await table.getByRole("row", { name: /^Calls [1-9]\d* [1-9]/ }).waitFor();
  await card.getByText(/^Running for \d+ s; .*deadline in/).waitFor();
  await accessible(page);
  await fits(page, "release-running");

  await page.getByRole("tab", { name: "Routing" }).click();
  await page.getByRole("listitem").filter({ hasText: /^20 %.*release-new.*1 of 1/ }).waitFor();
  await fits(page, "release-routing");
  await page.getByRole("tab", { name: /^Instances/ }).click();

  await act("Pause", "is paused at 20 %");
  canary.failing = 1;
  // If callers eject the instance at once, its few failures take more than 30 s to decide.
  await card.getByText("is aborted").waitFor({ timeout: 120_000 });
  await card.getByText("Decisions, and what it cannot see").click();
  await card.getByText(/aborted: at 20 %, the new version fails more often/).waitFor();
  await page.getByRole("region", { name: "Last hour" }).getByText("Release of version <b>2 aborted").waitFor();
  await table.getByRole("row", { name: /^Failed [1-9]\d* \(/ }).waitFor();
  await page.getByRole("row", { name: /checkout-3.*Held back/ }).waitFor();
  await fits(page, "release-aborted");

  await page.goto(`${agent}/ui/dc1/services`);
  await page.getByRole("row", { name: /checkout.*Aborted/ }).waitFor();
  await fits(page, "release-services");
  await page.goto(`${agent}/ui/dc1/overview`);
  const releases = page.getByRole("region", { name: "Releases" });
  await releases.getByText(/the new version fails more often/).waitFor();
  await accessible(page);
  await fits(page, "release-overview");
  await releases.getByRole("link", { name: "checkout" }).click();

  await deploy(4, "3", 5);
  await page.getByText("4 instances").first().waitFor();
  await press(page, "Start a release");
  await confirm("Start");
  await act("Promote", "version 3 is promoted");
  await act("Abort", "version 3 is aborted");
  await act("Clear", "Start a release");
  await card.waitFor({ state: "detached" });
  assert.deepEqual(await api("GET", "/v1/config/service-resolver"), []);

  await put("/v1/config", { Kind: "service-defaults", Name: "storefront", Protocol: "http" });
  await page.goto(`${agent}/ui/dc1/services/storefront/history`);
  await press(page, "Undo");
  await confirm("Undo");
  assert.deepEqual(await api("GET", "/v1/config/service-defaults"), []);
});
