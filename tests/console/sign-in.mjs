// With access control and hidden secrets: no page looks empty without a token, and a new token is complete and usable.

import assert from "node:assert/strict";
import { api, args, drive, fits, node, signIn } from "./browser.mjs";

const root = { "X-Consul-Token": args[0] };
await api("PUT", "/v1/agent/service/register", { Name: "web", Port: 1 }, root);
await api("PUT", "/v1/kv/app/limit", 1, root);
await api("PUT", "/v1/acl/policy", { Name: "app", Rules: 'key_prefix "app/" { policy = "write" }' }, root);
await api("PUT", "/v1/acl/role", { Name: "team" }, root);

const PAGES = [
  "services", "services/web", "services/web/routing", "services/web/instances/n1/web", "nodes", "nodes/n1", "kv", "kv/app/limit/edit", "sessions", "topology",
  "balance/web", "events", "cluster", "cluster?tab=members", "cluster?tab=settings", "intentions", "acls/tokens", "overview",
];

await drive(async (page, { expect }) => {
  expect(/status (of )?40[34]/);
  const press = (name) => page.getByRole("button", { name, exact: true }).click();
  const dialog = page.getByRole("dialog");

  for (const path of PAGES) {
    console.log(path);
    await page.goto(`${node}/ui/dc1/${path}`);
    await page.locator(".empty").getByRole("button", { name: "Sign in" }).first().waitFor();
    assert.doesNotMatch(await page.locator("main").innerText(), /\byet\b|There are no|\b0 [a-z]/, path);
  }
  await fits(page, "sign-in");
  await signIn(page, ` ${args[0]} `);
  await page.getByText("No problems").waitFor();

  // Names count without "Add another"; an unknown one stops the form.
  await page.getByRole("link", { name: "Access control" }).click();
  await press("New token");
  for (const [label, name] of [["Policies", "ap"], ["Roles", "team"], ["these nodes", "n1"], ["these services", "web"]]) await dialog.getByLabel(label).fill(name);
  await page.keyboard.press("Enter");
  await page.keyboard.type("web2");
  await press("Create");
  assert.equal(await dialog.getByLabel("Policies").evaluate((field) => field.validationMessage), "ap is not among the policies.");
  await dialog.getByLabel("Policies").fill("app");
  await fits(page, "new-token");
  await press("Create");
  await page.getByText("it cannot be shown again").waitFor();
  await fits(page, "secret");
  const secret = await page.getByRole("region", { name: "New secret" }).locator("pre").textContent();
  const made = await api("GET", "/v1/acl/token/self", undefined, { "X-Consul-Token": secret });
  const grants = [made.Policies, made.Roles, made.ServiceIdentities, made.NodeIdentities].flat();
  assert.deepEqual(grants.map(({ Name, ServiceName, NodeName }) => Name ?? ServiceName ?? NodeName), ["app", "team", "web", "web2", "n1"]);

  // The token is revoked during an edit. The text stays, and another token saves it.
  await page.evaluate(() => sessionStorage.clear());
  await page.goto(`${node}/ui/dc1/kv/app/limit/edit?edit=yes`);
  await signIn(page, secret);
  await page.getByRole("textbox", { name: "Value" }).fill("2");
  await api("DELETE", `/v1/acl/token/${made.AccessorID}`, undefined, root);
  await press("Compare and save");
  await press("Save");
  await signIn(page, args[0]);
  await press("Save");
  await page.getByText("Saved app/limit").waitFor();
  assert.equal(await api("GET", "/v1/kv/app/limit?raw", undefined, root), 2);
});
