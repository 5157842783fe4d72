// A real edge in the list of services, on its page and in the topology; and a release behind it that cannot begin.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { get } from "node:https";
import { join } from "node:path";
import { accessible, api, args, drive, fits, harness, node } from "./browser.mjs";
import { deploy } from "./checkout.mjs";

const [certificates] = args;
const request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 90 -subj /CN=shop.test";
const files = "-addext subjectAltName=DNS:shop.test -keyout shop.key -out shop.crt";
execFileSync("openssl", `${request} ${files}`.split(" "), { cwd: certificates, stdio: "pipe" });
const ca = readFileSync(join(certificates, "shop.crt"));

await deploy(1, "1", 5);
const { edge } = await harness("edge --route shop.test=checkout --redirect shop.test/old=/new");
const [, port] = Object.values(edge)[0].split(":");
const visit = { host: "127.0.0.1", port, ca, servername: "shop.test", headers: { host: "shop.test" } };
setInterval(() => get(visit, (response) => response.resume()), 100);

await drive(async (page) => {
  const row = (name, within = page) => within.getByRole("row", { name });
  const region = (name) => page.getByRole("region", { name, exact: true });

  await page.goto(`${node}/ui/dc1/services`);
  await row(/^edge 100 % Passing 1 of 1 [\d.]+ 1 edge$/).waitFor();
  await accessible(page);
  await fits(page, "edge-services");

  await page.getByRole("link", { name: "edge", exact: true }).click();
  await row(/^checkout 100 %/, page.getByRole("table", { name: "Calls of edge" })).waitFor();
  await row(/^shop.test checkout/, region("Routes")).waitFor();
  await row(/^shop.test\/old Redirect to \S*\/new/, region("Routes")).waitFor();
  await row(/^shop.test In (89|90) days/, region("Certificates")).waitFor();
  await row(/ Running$/, region("Processes")).waitFor();
  assert.equal(await page.getByText(/No instances|0 instances/).count(), 0);
  await accessible(page);
  await fits(page, "edge");

  await page.goto(`${node}/ui/dc1/topology`);
  await page.getByRole("button", { name: /^edge 100 % success Edge · [\d.]+\/s/ }).waitFor();
  assert.equal(await page.getByText("No calls reported").count(), 0);
  await fits(page, "edge-topology");

  // No instance has this version.
  await page.goto(`${node}/ui/dc1/services/checkout`);
  await page.getByRole("button", { name: "Start a release" }).click();
  await page.getByRole("dialog").getByLabel("Version", { exact: true }).fill("2");
  await page.getByRole("dialog").getByRole("button", { name: "Start", exact: true }).click();
  await region("Release").locator(".status.warning", { hasText: "is running at 0 %" }).waitFor();
  await fits(page, "edge-release");
  for (const path of ["services", "overview"]) {
    await page.goto(`${node}/ui/dc1/${path}`);
    await page.locator(".status.warning", { hasText: "Running at 0 %" }).waitFor();
  }

  // A name that is also registered keeps its one row and its tabs.
  await api("PUT", "/v1/catalog/register", { Node: "host-1", Address: "127.0.0.1", Service: { Service: "edge" } });
  await page.goto(`${node}/ui/dc1/services/edge`);
  await page.getByRole("tab", { name: "Edge" }).click();
  await row(/ Running$/, region("Processes")).waitFor();
  await page.goto(`${node}/ui/dc1/services`);
  await row(/^checkout 100 %/).waitFor();
  assert.equal(await row(/^edge /).count(), 1);
});
