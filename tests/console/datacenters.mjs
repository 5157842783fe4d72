// Chooses another datacenter, follows its changes, and sees its link fail.

import assert from "node:assert/strict";
import { accessible, api, drive, node } from "./browser.mjs";

const register = (datacenter, Service) => api("PUT", `/v1/catalog/register?dc=${datacenter}`, { Node: "host", Address: "127.0.0.1", Service: { Service } });

await drive(async (page, { expect }) => {
  const service = (name) => page.getByRole("link", { name, exact: true });
  const selector = page.getByRole("combobox", { name: "Datacenter" });
  await register("dc1", "near");
  await register("dc2", "far");
  // The selector does not wait for the node's own description.
  await page.route("**/v1/agent/self", () => {}, { times: 1 });
  await page.goto(`${node}/ui/dc1/services`);
  assert.equal(await selector.inputValue(), "dc1");
  await service("near").waitFor();
  await selector.selectOption("dc2");
  await service("far").waitFor();
  assert.equal(await service("near").count(), 0);
  await register("dc2", "later");
  await service("later").waitFor();

  await page.goto(`${node}/ui/dc2/cluster`);
  await page.getByRole("tab", { name: "Members" }).click();
  await page.getByText("This needs the console of a node in dc2.").waitFor();
  await selector.selectOption("dc1");
  await page.waitForURL(/dc1/);
  await page.getByRole("tab", { name: "Datacenters" }).click();
  await page.getByRole("row", { name: /dc2 Primary Up .* Current/ }).waitFor();
  console.log("kill");
  await page.getByRole("row", { name: /dc2 Primary Down .* behind/ }).waitFor();
  await accessible(page);

  expect(/500.*dc=dc2/);
  await selector.selectOption("dc2");
  await page.locator(".banner").getByText("The datacenter dc2 does not answer.").waitFor();
});
