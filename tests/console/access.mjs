// Access control: a policy, a role and a token are written, explained and deleted; refusals name the missing right.

import assert from "node:assert/strict";
import { accessible, api, args, drive, node, until } from "./browser.mjs";

const root = { "X-Consul-Token": args[0] };
const read = (path) => api("GET", path, undefined, root);

await drive(async (page, { expect, asks }) => {
  // Without a token, and for an invalid policy, the server refuses.
  expect(/status (of )?(403|500).*/);
  const press = (name) => page.getByRole("button", { name, exact: true }).click();
  const title = (name) => page.getByRole("heading", { level: 1, name, exact: true }).waitFor();
  const dialog = page.getByRole("dialog").last();

  await page.goto(`${node}/ui/dc1/acls/tokens`);
  await page.getByText(/'acl:read'/).first().waitFor();
  await page.locator("button.token").click();
  await page.getByLabel("Secret ID").fill(args[0]);
  await press("Use the token");
  await page.keyboard.press("Escape");
  await page.getByRole("link", { name: "Anonymous Token" }).waitFor();
  await accessible(page);

  // A policy. The server says what is wrong with its rules.
  await page.getByRole("link", { name: "Policies" }).click();
  await page.getByRole("link", { name: "New policy" }).click();
  await title("New policy");
  await page.getByLabel("Name").fill("app");
  await page.getByLabel("Rules").fill(`key_prefix "app/" { policy = "everything" }`);
  await press("Create");
  await page.locator(".problem").getByText(/everything/).waitFor();
  await page.getByLabel("Rules").fill(`key_prefix "app/" { policy = "read" }`);
  await press("Create");
  await title("app");
  await page.getByLabel("Rules").fill(`key_prefix "app/" { policy = "write" }`);
  await asks(() => page.getByRole("link", { name: "Policies" }).click(), "dismiss");
  await press("Compare and save");
  await page.getByRole("cell", { name: /^Added: .*write/ }).waitFor();
  await accessible(page);
  await press("Save");
  // Until the page has the response, it would ask before it is left.
  await page.getByRole("button", { name: "Compare and save", disabled: true }).waitFor();
  assert.match((await read("/v1/acl/policy/name/app")).Rules, /write/);

  // A role with it, and a token with the role.
  await page.goto(`${node}/ui/dc1/acls/roles`);
  await press("New role");
  await dialog.getByLabel("Name", { exact: true }).fill("developers");
  await dialog.getByLabel("Policies").fill("app");
  await page.keyboard.press("Enter");
  await accessible(page);
  await press("Save");
  await page.getByRole("rowheader", { name: "developers" }).waitFor();
  await accessible(page);
  await page.getByRole("link", { name: "Tokens" }).click();
  await press("New token");
  await dialog.getByLabel("Description").fill("the app's token");
  await dialog.getByLabel("Roles").fill("developers");
  await page.keyboard.press("Enter");
  await press("Create");
  await title("the app's token");
  const [token] = (await read("/v1/acl/tokens")).filter(({ Description }) => Description === "the app's token");
  assert.deepEqual(token.Roles.map(({ Name }) => Name), ["developers"]);

  // What may it do?
  await page.getByLabel("Key", { exact: true }).fill("app/x");
  await page.getByLabel("Do").selectOption("write");
  await page.getByText("Yes, it may").waitFor();
  await page.getByLabel("Key", { exact: true }).fill("other");
  await page.getByText("No, it may not").waitFor();
  await accessible(page);

  // An edit keeps the secret.
  const { SecretID } = await read(`/v1/acl/token/${token.AccessorID}`);
  await press("Edit");
  await dialog.getByLabel("Description").fill("renamed");
  await press("Save");
  await title("renamed");
  assert.equal((await read(`/v1/acl/token/${token.AccessorID}`)).SecretID, SecretID);
  assert.deepEqual((await read(`/v1/acl/token/${token.AccessorID}`)).Roles.map(({ Name }) => Name), ["developers"]);

  // The page may hear of a deletion, and ask once more, before it leaves what was deleted.
  expect(/404.*\/v1\/(internal\/)?acl\//);

  // Deleting a policy names who loses it.
  await page.goto(`${node}/ui/dc1/acls/policies`);
  await page.getByRole("link", { name: "app", exact: true }).click();
  await press("Delete");
  await dialog.getByText(/0 tokens and 1 role lose/).waitFor();
  await dialog.getByRole("button", { name: "Delete" }).click();
  await until("the deletion", async () => (await read("/v1/acl/policies")).every(({ Name }) => Name !== "app"));
  await page.goto(`${node}/ui/dc1/acls/tokens/${token.AccessorID}`);
  await press("Delete");
  await dialog.getByRole("button", { name: "Delete" }).click();
  await title("Access control");
  assert.ok((await read("/v1/acl/tokens")).every(({ AccessorID }) => AccessorID !== token.AccessorID));

  // The role is changed and deleted.
  await page.getByRole("link", { name: "Roles" }).click();
  await press("Edit");
  await dialog.getByLabel("Description").fill("the team");
  await press("Save");
  await dialog.waitFor({ state: "hidden" });
  await page.getByRole("cell", { name: "the team" }).waitFor();
  assert.equal((await read("/v1/acl/roles"))[0].Description, "the team");
  await press("Delete");
  await dialog.getByRole("button", { name: "Delete" }).click();
  await until("the deletion", async () => !(await read("/v1/acl/roles")).length);
});
