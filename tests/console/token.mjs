// Access control: without a token the page says what is missing; a token shows its rights, and never enters the URL.

import assert from "node:assert/strict";
import { accessible, api, args, drive, node } from "./browser.mjs";

const [management] = args;
const root = { "X-Consul-Token": management };
await api("PUT", "/v1/agent/service/register", { Name: "web", Port: 1 }, root);
await api("PUT", "/v1/acl/policy", { Name: "web-reader", Rules: 'service "web" { policy = "read" }\nnode_prefix "" { policy = "read" }' }, root);
const reader = await api("PUT", "/v1/acl/token", { Description: "the reader", Policies: [{ Name: "web-reader" }] }, root);

await drive(async (page, { expect }) => {
  // Reading what a token may not read is refused.
  expect(/status 403|status of 403/);
  const enter = async (secret) => {
    await page.locator("button.token").click();
    await page.getByLabel("Secret ID").fill(secret);
    await page.getByRole("button", { name: "Use the token" }).click();
  };
  const urls = [];
  page.on("request", (request) => urls.push(request.url()));

  await page.goto(`${node}/ui/dc1/services`);
  await page.getByText("No token").waitFor();
  await page.getByText("Sign in to see services").waitFor();

  await enter("no such token");
  await page.getByText("Not accepted").waitFor();
  await page.keyboard.press("Escape");

  await enter(reader.SecretID);
  await page.getByText("the reader (web-reader) may, for all names:").waitFor();
  await accessible(page);
  await page.keyboard.press("Escape");
  const asked = page.waitForResponse((response) => response.request().postData()?.includes('"Segment":"web"'));
  await page.getByRole("link", { name: "web", exact: true }).click();
  await (await asked).finished();
  await page.getByRole("link", { name: "web", exact: true }).waitFor();
  const start = page.getByRole("button", { name: "Start a release" });
  assert.equal(await start.count(), 0, "a reader is offered no release");
  await page.getByRole("link", { name: "web", exact: true }).click();

  // The refusal of the server is shown where the action was.
  await page.getByRole("button", { name: "Maintenance" }).click();
  await page.getByRole("button", { name: "Start maintenance" }).click();
  await page.getByText("Not permitted").waitFor();
  await page.keyboard.press("Escape");

  await enter(management);
  await page.keyboard.press("Escape");
  await page.getByRole("button", { name: "Maintenance" }).click();
  await page.getByRole("button", { name: "Start maintenance" }).click();
  await page.getByRole("button", { name: "End maintenance" }).waitFor();
  await page.goBack();
  await start.waitFor();

  assert.ok(urls.every((url) => !url.includes(reader.SecretID) && !url.includes("token=")), "the token is in no URL");
  assert.equal(await page.evaluate(() => JSON.stringify(localStorage)).then((kept) => kept.includes(reader.SecretID)), false);
});
