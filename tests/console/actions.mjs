// Operators change instances, nodes and routing rules; the API shows the result.

import assert from "node:assert/strict";
import { accessible, api, drive, node, until } from "./browser.mjs";

const register = (ID, version) => api("PUT", "/v1/agent/service/register", { Name: "web", ID, Port: 8000 + version, Meta: { version: `v${version}` } });
await register("web-1", 1);
await register("web-2", 2);
await api("PUT", "/v1/config", { Kind: "service-defaults", Name: "web", Protocol: "http" });
const checks = async (id) => (await api("GET", "/v1/agent/checks"))[`_service_maintenance:${id}`];

await drive(async (page, { expect, asks }) => {
  const press = (name) => page.getByRole("button", { name, exact: true }).click();
  const dialog = page.getByRole("dialog").last();
  await page.goto(`${node}/ui/dc1/services/web/instances/n1/web-1`);

  // Maintenance, by keyboard.
  await press("Maintenance");
  await page.getByText("Callers and DNS stop using the instance").waitFor();
  await accessible(page);
  await page.keyboard.type("new disk & <more>");
  await page.keyboard.press("Enter");
  await page.getByRole("button", { name: "End maintenance" }).waitFor();
  await page.getByText("new disk & <more>").first().waitFor();
  const check = await until("the maintenance check", async () => (await api("GET", "/v1/health/service/web")).flatMap(({ Checks }) => Checks).find(({ CheckID }) => CheckID === "_service_maintenance:web-1"));
  assert.equal(check.Notes, "new disk & <more>");
  await press("End maintenance");
  await dialog.getByRole("button", { name: "End maintenance" }).click();
  await page.getByRole("button", { name: "Maintenance", exact: true }).waitFor();
  assert.equal(await checks("web-1"), undefined);

  // Weight; everything else of the registration stays.
  const before = await api("GET", "/v1/agent/service/web-1");
  await press("Weight");
  await page.getByRole("spinbutton", { name: "Weight" }).fill("7");
  await press("Set the weight");
  await page.getByText("7, in warning 1").waitFor();
  const after = await api("GET", "/v1/agent/service/web-1");
  assert.deepEqual({ ...after, ContentHash: "", Weights: before.Weights }, { ...before, ContentHash: "" });
  assert.equal(after.Weights.Passing, 7);
  await register("web-1", 1);
  assert.equal((await api("GET", "/v1/agent/service/web-1")).Weights.Passing, 7);
  await press("Reset weight");
  await dialog.getByRole("button", { name: "Reset weight" }).click();
  await page.getByText("1, in warning 1").waitFor();

  // Subsets, then a split between them.
  await page.goto(`${node}/ui/dc1/services/web/routing`);
  const add = (card) => page.locator(".card").filter({ hasText: card }).getByRole("button", { name: /Add|Edit/ }).click();
  await add("3. Instances");
  await press("Add a subset");
  await press("Add a subset");
  await press("Save");
  await page.getByText("Service.Meta.version == v2").waitFor();
  await add("2. Split");
  await accessible(page);
  await press("Add a target");
  await dialog.getByLabel("Subset").nth(0).fill("v1");
  await dialog.getByLabel("Subset").nth(1).fill("v2");
  await dialog.getByLabel("Percent").nth(0).fill("95");
  await dialog.getByText("1 of 1 instances usable").nth(1).waitFor();
  await press("Save");
  await dialog.waitFor({ state: "detached" });
  const splitter = await api("GET", "/v1/config/service-splitter/web");
  assert.deepEqual(splitter.Splits, [{ Weight: 95, ServiceSubset: "v1" }, { Weight: 5, ServiceSubset: "v2" }]);
  await accessible(page);

  // The server's objection is shown while the rule is written, and nothing is stored.
  expect(/status (of )?(400|500).*/);
  await add("2. Split");
  await page.getByText("JSON", { exact: true }).click();
  await page.getByRole("textbox", { name: "Entry as JSON" }).fill(JSON.stringify({ Kind: "service-splitter", Name: "web", Splits: [{ Weight: 50 }] }));
  await dialog.getByText("the sum of all split weights must be 100").waitFor();
  await asks(() => page.keyboard.press("Escape"), "accept");
  assert.deepEqual(await api("GET", "/v1/config/service-splitter/web"), splitter);

  // Another client changes the rule meanwhile.
  await add("2. Split");
  await page.getByLabel("Percent").first().waitFor();
  await api("PUT", "/v1/config", { Kind: "service-splitter", Name: "web", Splits: [{ Weight: 50, ServiceSubset: "v1" }, { Weight: 50, ServiceSubset: "v2" }] });
  await press("Save");
  await page.getByText("It has changed since you opened it").waitFor();
  await page.keyboard.press("Escape");

  // A route, and its removal.
  await add("1. Routes");
  await press("Add a route");
  await press("Remove route 2");
  await dialog.getByLabel("Subset").fill("v2");
  await press("Save");
  await dialog.waitFor({ state: "detached" });
  assert.equal((await api("GET", "/v1/config/service-router/web")).Routes[0].Destination.ServiceSubset, "v2");
  await page.locator(".card").filter({ hasText: "1. Routes" }).getByRole("button", { name: "Edit" }).click();
  await press("Remove the rule");
  await page.getByRole("dialog", { name: "Remove the rule?" }).getByRole("button", { name: "Remove the rule" }).click();
  await until("the removal", async () => !(await api("GET", "/v1/config/service-router")).length);

  // Maintenance of a node.
  const isMaintained = async () => (await api("GET", "/v1/health/node/n1")).some(({ CheckID }) => CheckID === "_node_maintenance");
  await page.goto(`${node}/ui/dc1/nodes/n1`);
  await press("Maintenance");
  await press("Start maintenance");
  await until("the maintenance", isMaintained);
  await press("End maintenance");
  await dialog.getByRole("button", { name: "End maintenance" }).click();
  await until("its end", async () => !(await isMaintained()));

  // A cancelled drain does not deregister.
  await page.goto(`${node}/ui/dc1/services/web/instances/n1/web-2`);
  await press("Drain");
  await press("Drain and deregister");
  await page.getByText("s left.").waitFor();
  await press("Cancel");
  await page.getByText("web-2 stays registered and drained.").waitFor();
  await page.getByText("Drained", { exact: true }).waitFor();
  assert.equal((await checks("web-2")).Notes, "drained");

  // An application that runs stays listed.
  const app = { Name: "app", Meta: { "callboard-started": "1" }, Check: { TTL: "1h", Status: "passing" } };
  await api("PUT", "/v1/agent/service/register?node=n1", app);
  await page.goto(`${node}/ui/dc1/services/app/instances/n1/app`);
  await press("Drain");
  await dialog.getByRole("button", { name: "Drain" }).click();
  await page.getByText("app is drained.").waitFor();
  await api("PUT", "/v1/agent/service/register?node=n1&replace-existing-checks", app);
  await page.goto(`${node}/ui/dc1/services/app`);
  await page.getByText("Drained", { exact: true }).waitFor();
  await api("PUT", "/v1/agent/service/deregister/app?node=n1");

  // Drain, then the instance is gone. In read-only mode nothing can be changed.
  await page.goto(`${node}/ui/dc1/services/web/instances/n1/web-2`);
  await press("Drain");
  await page.getByLabel("Time for calls in flight, in seconds").fill("1");
  await press("Drain and deregister");
  await page.getByText("web-2 is drained and deregistered.").waitFor();
  assert.deepEqual(Object.keys(await api("GET", "/v1/agent/services")), ["web-1"]);
  await page.goto(`${node}/ui/dc1/services/web/instances/n1/web-1`);
  await press("Settings");
  await page.getByLabel("Read-only: this browser changes nothing").check();
  assert.ok(await page.getByRole("button", { name: "Deregister" }).isDisabled());
  await page.getByLabel("Read-only: this browser changes nothing").uncheck();
  await page.keyboard.press("Escape");
  await press("Deregister");
  await dialog.getByRole("button", { name: "Deregister" }).click();
  await page.getByText("Not registered").waitFor();
  assert.deepEqual(await api("GET", "/v1/agent/services"), {});

  // A node that is gone. The page may read it once more before it leaves.
  expect(/404.*node\/old/);
  await api("PUT", "/v1/catalog/register", { Node: "old", Address: "10.0.0.9" });
  await page.goto(`${node}/ui/dc1/nodes/old`);
  await press("Remove");
  await press("Remove the node");
  await page.getByRole("heading", { level: 1, name: "Nodes" }).waitFor();
  assert.ok((await api("GET", "/v1/catalog/nodes")).every(({ Node }) => Node !== "old"));
});
