// One token overwrites a key and deletes a tree; another finds who did it, restores both, and purges a secret.

import assert from "node:assert/strict";
import { accessible, api, args, drive, fits, node, signIn } from "./browser.mjs";

const root = { "X-Consul-Token": args[0] };
const AUTHOR = "deploy <job>";
const { SecretID } = await api("PUT", "/v1/acl/token", { Description: AUTHOR, Policies: [{ Name: "global-management" }] }, root);
const put = (key, value) => api("PUT", `/v1/kv/${encodeURIComponent(key)}`, value, root);
const values = async () => (await api("GET", "/v1/kv/?recurse", undefined, root)).map(({ Key, Value }) => [Key, Value]);
for (const key of ["shop/limit", "shop/db/host", "shop/db/pool/size", "shop/db/a?b#c"]) await put(key, 100);
const before = await values();

await drive(async (page, { expect }) => {
  expect(/403.*\/v1\/(agent\/self|acl\/token\/self|kv\/shop%2Flimit)|404.*\/v1\/kv\//);
  const dialog = page.getByRole("dialog");
  const press = (name, within = page) => within.getByRole("button", { name, exact: true }).first().click();
  const confirm = async (name) => {
    await press(name, dialog);
    await dialog.waitFor({ state: "detached" });
  };
  const [history, deleted] = ["History", "Deleted keys"].map((name) => page.getByRole("region", { name }));

  await page.goto(`${node}/ui/dc1/kv/shop/limit/edit`);
  await signIn(page, SecretID);
  await press("Edit");
  await page.getByRole("textbox", { name: "Value" }).fill("hunter2");
  await press("Compare and save");
  await press("Save");
  await history.waitFor();
  await page.goto(`${node}/ui/dc1/kv/shop/db/`);
  await press("Delete");
  await confirm("Delete 3 keys");
  await deleted.getByRole("link", { name: "shop/db/" }).waitFor();
  await fits(page, "deleted");

  await page.evaluate(() => sessionStorage.clear());
  await page.goto(`${node}/ui/dc1/kv/shop/limit/edit`);
  await signIn(page, args[0]);
  await history.getByRole("listitem").first().getByRole("link", { name: AUTHOR }).waitFor();
  await accessible(page);
  await fits(page, "history");
  await press("Diff");
  await dialog.getByRole("cell", { name: "Added: hunter2" }).waitFor();
  await confirm("Close");

  // A rollback does not replace a value that was written after its dialog opened.
  await press("Roll back");
  await dialog.getByRole("cell", { name: "Added: 100" }).waitFor();
  await fits(page, "rollback");
  await put("shop/limit", 7);
  await press("Roll back", dialog);
  await dialog.getByText("Nothing was written.").waitFor();
  await press("Go on from the present state", dialog);
  await dialog.getByRole("cell", { name: "Removed: 7" }).waitFor();
  await confirm("Cancel");
  await page.locator("pre.value").getByText("7").waitFor();
  await press("Roll back", history.getByRole("listitem").last());
  await confirm("Roll back");

  // The directory is gone, and its page still restores it.
  await page.goto(`${node}/ui/dc1/kv/shop/db/`);
  await deleted.getByRole("link", { name: AUTHOR }).waitFor();
  await press("Restore");
  await confirm("Restore 3 keys");
  await deleted.waitFor({ state: "detached" });
  assert.deepEqual(await values(), before);

  await api("DELETE", "/v1/kv/shop/limit", undefined, root);
  await page.goto(`${node}/ui/dc1/kv/shop/limit/edit`);
  await press("Restore");
  await confirm("Restore");

  const entry = { Kind: "service-intentions", Name: "db" };
  for (const Action of ["allow", "deny"]) await api("PUT", "/v1/config", { ...entry, Sources: [{ Name: "web", Action }] }, root);
  await page.goto(`${node}/ui/dc1/services/db/history`);
  await press("Roll back", page.getByRole("region", { name: "Intentions" }));
  await confirm("Roll back");
  assert.ok((await api("GET", "/v1/connect/intentions/check?source=web&destination=db", undefined, root)).Allowed);

  // A token with the right to that key alone restores it from the directory.
  expect(/403.*recurse/);
  await api("PUT", "/v1/acl/policy", { Name: "limit", Rules: 'key "shop/limit" { policy = "write" }' }, root);
  const narrow = await api("PUT", "/v1/acl/token", { Policies: [{ Name: "limit" }] }, root);
  await api("DELETE", "/v1/kv/shop/limit", undefined, root);
  await page.evaluate(() => sessionStorage.clear());
  await page.goto(`${node}/ui/dc1/kv/shop/`);
  await signIn(page, narrow.SecretID);
  await press("Restore");
  await confirm("Restore 1 key");
  await page.getByRole("link", { name: "limit", exact: true }).click();
  await press("Purge", history);
  await confirm("Purge");
  await history.getByRole("listitem").nth(1).waitFor({ state: "detached" });
  assert.ok((await api("GET", "/v1/history/kv/shop/limit", undefined, root)).every(({ Current }) => Current));
  assert.deepEqual(await values(), before);
});
