// Editors keep what was typed and what they do not show, and a first rule brings what it needs.

import assert from "node:assert/strict";
import { normalize, restore } from "../../control/api/console/lib/line-ends.js";
import { api, drive, node } from "./browser.mjs";

for (const [original, edited, expected] of [
  ["", "a\nb", "a\nb"],
  ["a\r\nb\r\n", "a\nx\nb\n", "a\r\nx\r\nb\r\n"],
  ["a\rb", "a\nb\nc", "a\rb\rc"],
  ["\uFEFFa", "b", "\uFEFFb"],
  ["a\r\nb\nc\r\nd", "new\na\nB\nc\nd\n", "new\r\na\r\nB\nc\r\nd\r\n"],
  ["a\rb\nc", "a\n\nc", "a\r\r\nc"],
]) {
  assert.equal(restore(edited, original), expected);
  assert.equal(restore(normalize(original), original), original);
}

const KEY = `${node}/v1/kv/app.json`;
const stored = async () => Buffer.from(await (await fetch(`${KEY}?raw`)).arrayBuffer()).toString();
await fetch(KEY, { method: "PUT", body: '\uFEFF{\r\n"a": 1,\n"b": 2\r\n}\r\n' });
for (const ID of ["web-1", "web-2"]) await api("PUT", "/v1/agent/service/register", { Name: "web", ID, Port: 1 });
await api("PUT", "/v1/config", { Kind: "service-defaults", Name: "web", Meta: { team: "shop" } });

await drive(async (page, { expect, asks }) => {
  expect(/(400|500).*\/v1\/config\?cas=18446744073709551615/);
  const press = (name) => page.getByRole("button", { name, exact: true }).click();
  const [text, dialog] = [page.getByRole("textbox", { name: "Value" }), page.getByRole("dialog")];
  const save = async (name = "Save") => {
    await press(name);
    await dialog.waitFor({ state: "detached" });
  };

  await page.goto(`${node}/ui/dc1/kv`);
  await page.getByRole("link", { name: "app.json" }).click();
  await press("Edit");
  await page.getByText("Valid JSON").waitFor();
  await text.press("Control+Home");
  for (const key of ["ArrowDown", "End", "ArrowLeft", "2", "3"]) await page.keyboard.press(key);
  const exits = [() => press("Cancel"), () => page.getByRole("link", { name: "Nodes" }).click(), () => page.evaluate("history.back()"), () => page.evaluate("location.reload()")];
  for (const leave of exits) {
    await asks(leave, "dismiss");
    await page.waitForURL(/app.json\/edit\?edit=yes$/);
  }
  await press("Compare and save");
  assert.equal(await page.locator(".diff .added").textContent(), 'Added: "a": 123,');
  await press("Save");
  await press("Edit");
  await text.fill("discarded");
  await asks(() => page.getByRole("link", { name: "Keys" }).first().click(), "accept");
  assert.equal(await stored(), '\uFEFF{\r\n"a": 123,\n"b": 2\r\n}\r\n');

  for (const encoding of ["utf8", "utf16le"]) {
    await press("Import");
    const buffer = Buffer.from(`\uFEFF[{"key": "app.json", "value": "${btoa(encoding)}"}]\r\n`, encoding);
    await page.getByLabel("File").setInputFiles({ name: "keys.json", mimeType: "application/json", buffer });
    await save("Write 1 key");
    assert.equal(await stored(), encoding);
  }

  // A rule that is refused leaves no prerequisite behind, and JSON of the wrong shape does not end the editor.
  const edit = (card) => page.locator(".card").filter({ hasText: card }).getByRole("button", { name: /Add|Edit/ }).click();
  const defaults = async () => (await api("GET", "/v1/config/service-defaults")).map(({ Name, Protocol, Meta }) => [Name, Protocol, Meta?.team].join());
  await page.goto(`${node}/ui/dc1/services/web/routing`);
  await edit("2. Split");
  await dialog.getByLabel("Percent").fill("50");
  await press("Save");
  await dialog.getByText("the sum of all split weights").nth(1).waitFor();
  assert.deepEqual(await defaults(), ["web,,shop"]);
  await dialog.getByText("JSON", { exact: true }).click();
  for (const json of ['{"Splits": [{"Service": 1, "ServiceSubset": 2}]}', '{"Splits": {}}']) await dialog.getByLabel("Entry as JSON").fill(json);
  await dialog.getByText("Splits must be a list").waitFor();
  // A dialog that closes even for a moment loses the focus, and lets clicks through.
  await asks(() => page.keyboard.press("Escape"), "dismiss");
  await asks(() => page.keyboard.press("Escape"), "dismiss");
  assert.ok(await dialog.getByLabel("Entry as JSON").evaluate((field) => field === document.activeElement));
  await asks(() => page.mouse.click(5, 5), "accept");

  // A first route to another service gives both a protocol.
  await edit("1. Routes");
  await dialog.getByLabel("Value of the header").fill("yes");
  await dialog.getByLabel("Header", { exact: true }).fill("x-beta");
  await dialog.getByLabel("Service").fill("beta");
  await dialog.getByLabel("Protocol").selectOption("grpc");
  await save();
  assert.deepEqual(await defaults(), ["beta,grpc,", "web,grpc,shop"]);
  assert.deepEqual((await api("GET", "/v1/config/service-router/web")).Routes[0].Match.HTTP.Header, [{ Name: "x-beta", Exact: "yes" }]);

  await page.goto(`${node}/ui/dc1/services/mail/routing`);
  await edit("Defaults");
  await dialog.getByLabel("Protocol").selectOption("http2");
  await save();
  assert.ok((await defaults()).includes("mail,http2,"));
});
