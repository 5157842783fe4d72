// Keys: found, shown, edited with a comparison, two people on one key, copied, exported, imported and deleted.

import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { accessible, drive, node, until } from "./browser.mjs";

const put = async (key, value, flags = 0n) => {
  const response = await fetch(`${node}/v1/kv/${encodeURIComponent(key)}?flags=${flags}`, { method: "PUT", body: value });
  assert.ok(response.ok, key);
};
const value = async (key) => {
  const response = await fetch(`${node}/v1/kv/${encodeURIComponent(key)}?raw`);
  return response.ok ? response.text() : null;
};
const flags = async (key) => (await (await fetch(`${node}/v1/kv/${encodeURIComponent(key)}`)).text()).match(/"Flags": ?(\d+)/)[1];

const LARGE = 2n ** 64n - 1n;
const MARKUP = `<img src=x onerror="document.title='owned'">`;
await put("app/web/config.json", `{\n  "replicas": 3,\n  "log": "info"\n}`, LARGE);
await put("app/web/limits.yaml", "rate: 100");
await put("app/db", new Uint8Array([0, 1, 255]));
await put("other", "x");
await put(`odd/a?b#c%2F ${MARKUP}`, MARKUP.repeat(300));

await drive(async (page, { expect, asks }) => {
  // A key that does not exist is no problem of the page.
  expect(/status (of )?404.*/);
  const press = (name) => page.getByRole("button", { name, exact: true }).click();
  const title = (name) => page.getByRole("heading", { level: 1, name, exact: true }).waitFor();
  const dialog = page.getByRole("dialog").last();
  const text = page.getByRole("textbox", { name: "Value" });

  // Through the folders by keyboard, as the first people do who look for a key.
  await page.goto(`${node}/ui/dc1/kv`);
  await page.getByRole("link", { name: "app/" }).last().waitFor();
  await accessible(page);
  await page.keyboard.press("j");
  await page.keyboard.press("Enter");
  await title("app/");
  await page.keyboard.press("/");
  await page.keyboard.type("LIMITS");
  await page.getByText("1 key of 3").waitFor();
  await page.getByRole("searchbox").fill("value:replicas");
  await page.getByRole("link", { name: "web/config.json" }).click();

  // Shown first. Binary values and markup stay what they are.
  await title("config.json");
  await page.getByText("JSON, 36 bytes").waitFor();
  await page.getByText(String(LARGE)).waitFor();
  await accessible(page);

  // Edit, compare, save; flags keep all 64 bits.
  await press("Edit");
  await page.getByText("Valid JSON").waitFor();
  await text.fill(`{\n  "replicas": 4,,\n  "log": "info"\n}`);
  await page.getByText(/Line 2: .* It can be saved all the same/).waitFor();
  await accessible(page);
  await text.fill(`{\n  "replicas": 4,\n  "log": "info"\n}`);
  await press("Compare and save");
  await page.getByRole("cell", { name: `Added:   "replicas": 4,` }).waitFor();
  await accessible(page);
  assert.match(await value("app/web/config.json"), /3/, "nothing is written before the comparison");
  await press("Save");
  await page.getByText("Saved app/web/config.json").waitFor();
  assert.match(await value("app/web/config.json"), /4/);
  assert.equal(await flags("app/web/config.json"), String(LARGE));

  // Two people change neighbouring lines: the comparison is with their value, and the text can be completed.
  await press("Edit");
  await text.fill(`{\n  "replicas": 5,\n  "log": "info"\n}`);
  await put("app/web/config.json", `{\n  "replicas": 4,\n  "log": "info",\n  "new": 1\n}`);
  await page.getByText("This key has changed since you began").waitFor();
  await press("Compare and save");
  await press("Save");
  await page.getByText("It has changed since you opened it").waitFor();
  await accessible(page);
  assert.match(await value("app/web/config.json"), /4/, "theirs stays until the decision");
  await press("Go on from the present state");
  await page.getByRole("cell", { name: `Removed:   "new": 1` }).waitFor();
  await press("Go on editing");
  await text.fill(`{\n  "replicas": 5,\n  "log": "info",\n  "new": 1\n}`);
  await press("Compare and save");
  await press("Save");
  await page.getByText("Saved app/web/config.json").first().waitFor();
  await until("the merged value", async () => (await value("app/web/config.json")) === `{\n  "replicas": 5,\n  "log": "info",\n  "new": 1\n}`);

  // YAML and HCL.
  await page.goto(`${node}/ui/dc1/kv/app/web/limits.yaml/edit?edit=yes`);
  await page.getByText("Valid YAML").waitFor();
  await text.fill("rate: 1\n burst: 2");
  await page.getByText(/Line 2: bad indentation/).waitFor();
  await page.getByLabel("Format").selectOption("hcl");
  await text.fill(`a {`);
  await page.getByText(/Line 1: { is not closed/).waitFor();

  // A copy does not replace another key.
  await asks(() => page.goto(`${node}/ui/dc1/kv/app/web/limits.yaml/edit`), "accept");
  await press("Copy");
  await dialog.getByLabel("New key").fill("other");
  await dialog.getByRole("button", { name: "Copy" }).click();
  await page.getByText("other exists already.").waitFor();
  await dialog.getByLabel("New key").fill("app/web/copy");
  await dialog.getByRole("button", { name: "Copy" }).click();
  await title("copy");
  assert.equal(await value("app/web/copy"), "rate: 100");

  // What cannot be in a path is one all the same.
  await page.goto(`${node}/ui/dc1/kv/odd/`);
  await page.locator(".row-link").first().click();
  await page.getByRole("button", { name: "Edit" }).waitFor();
  assert.equal((await page.locator("pre.value").textContent()).length, MARKUP.length * 300);
  assert.equal(await page.locator("main img").count(), 0);
  await page.reload();
  await page.getByRole("button", { name: "Edit" }).waitFor();
  await page.goto(`${node}/ui/dc1/kv/app/db/edit`);
  await page.getByText("00 01 ff").waitFor();

  // Export, delete the folder with its number of keys, import.
  await page.goto(`${node}/ui/dc1/kv/app/`);
  const [download] = await Promise.all([page.waitForEvent("download"), press("Export")]);
  const file = await download.path();
  const exported = JSON.parse(await readFile(file, "utf8"));
  assert.deepEqual(exported.map(({ key }) => key), ["app/db", "app/web/config.json", "app/web/copy", "app/web/limits.yaml"]);
  await press("Delete");
  await dialog.getByText("4 keys").first().waitFor();
  await accessible(page);
  await press("Delete 4 keys");
  await title("Keys");
  assert.equal(await value("app/db"), null);
  assert.equal(await value("other"), "x");
  await put("app/web/copy", "changed");
  await press("Import");
  await page.getByLabel("File").setInputFiles({ name: "keys.json", mimeType: "application/json", buffer: await readFile(file) });
  await dialog.getByText("3 keys new, 1 key replaced, 0 equal").waitFor();
  await press("Write 4 keys");
  await until("the imported keys", async () => (await value("app/web/copy")) === "rate: 100" && (await value("app/db")) !== null);

  // A new key, from nothing to its value.
  await page.goto(`${node}/ui/dc1/kv/app/`);
  await press("New key");
  await dialog.getByLabel("Name in app/").fill("new/deep");
  await press("Write a value");
  await title("deep");
  await text.fill("1");
  await press("Compare and save");
  await press("Save");
  await until("the new key", async () => (await value("app/new/deep")) === "1");
  await press("Delete");
  await dialog.getByRole("button", { name: "Delete" }).click();
  await until("the deletion", async () => (await value("app/new/deep")) === null);
});
