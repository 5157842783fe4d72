// What a dialog shows is what it writes: odd keys and values, large imports, rules of intentions, tokens that see only a part.
//
// Arguments: a management token, and the address of the console.

import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { accessible, api as request, args, drive, fits, signIn, until } from "./browser.mjs";

const [token, origin] = args;
const api = (method, path, body) => request(method, `/v1/${path}`, body, { "X-Consul-Token": token });
const set = (Key, Value, Session) => api("PUT", "txn", [{ KV: { Verb: Session ? "lock" : "set", Key, Value: btoa(Value), Session } }]);
const tree = async (Key) => (await api("PUT", "txn", [{ KV: { Verb: "get-tree", Key } }])).Results?.map(({ KV }) => KV) ?? [];
const entry = async (key) => (await tree(key)).find(({ Key }) => Key === key);
const value = async (key) => atob((await entry(key)).Value ?? "");

await drive(async (page, { expect }) => {
  expect(/status (of )?(403|404|409|413)/);
  // A slow browser has the server validate a rule that is only half typed.
  expect(/(400|500).*\/v1\/config\?cas=18446744073709551615/);
  const dialog = page.getByRole("dialog");
  const text = page.getByRole("textbox", { name: "Value" });
  const open = (path) => page.goto(`${origin}/ui/dc1/${path}`);
  const press = (name, within = page) => within.getByRole("button", { name, exact: true }).click();
  const confirm = async (name) => {
    await press(name, dialog);
    await dialog.waitFor({ state: "detached" });
  };
  const save = async () => {
    await press("Compare and save");
    await press("Save");
    await page.getByRole("button", { name: "Edit", exact: true }).waitFor();
  };
  await open("acls/tokens");
  await signIn(page, token);

  // Each key is reached through the lists, edited and deleted, and no other key is touched.
  await set("lead", "other");
  await set("backup/kept", "other");
  for (const [key, ...links] of [
    ["backup/", "backup/", "backup/ (a key with the name of this directory)"],
    ["/lead", "/", "lead"],
    ["/", "/", "/ (a key with the name of this directory)"],
    [".", "."],
    ["..", ".."],
    ["a//b", "a/", "/", "b"],
    ["../up", "../", "up"],
    ["x/edit", "x/", "edit"],
  ]) {
    await set(key, "old");
    await open("kv");
    for (const name of links) {
      const before = page.url();
      await page.locator(".row-link").and(page.getByRole("link", { name, exact: true })).click();
      await page.waitForURL((now) => now.href !== before);
    }
    await page.reload();
    await press("Edit");
    assert.equal(await text.inputValue(), "old", key);
    await text.fill("new");
    await save();
    assert.equal(await value(key), "new");
    await page.getByRole("button", { name: "Roll back" }).waitFor();
    await press("Delete");
    await confirm("Delete");
    assert.deepEqual((await tree("")).map(({ Key, Value }) => [Key, atob(Value)]), [["backup/kept", "other"], ["lead", "other"]], key);
  }

  // All 256 bytes survive a change of the flags, and an edit beside them.
  const bytes = `\\x41\\\\${String.fromCharCode(...Array(256).keys())}`;
  await set("binary", bytes);
  await open("kv/binary/edit?edit=yes");
  await page.getByLabel("Flags").fill("7");
  await save();
  assert.deepEqual([await value("binary"), (await entry("binary")).Flags], [bytes, 7]);
  await press("Edit");
  await text.fill(`${await text.inputValue()}\\xfe`);
  await save();
  assert.equal(await value("binary"), `${bytes}\xfe`);

  await set("colour", "\x1b[31mred\r\n\x00");
  await open("kv/colour/edit");
  assert.equal(await page.locator("pre.value").textContent(), "\\x1b[31mred\\x0d\n\\x00");
  await press("Edit");
  await text.fill((await text.inputValue()).replace("red", "green"));
  await fits(page, "escaped-value");
  await save();
  assert.equal(await value("colour"), "\x1b[31mgreen\r\n\x00");

  // An import goes into the directory of the page. A value that is too large stops it before the first write.
  const choose = (rows) => dialog.getByLabel("File", { exact: false }).first().setInputFiles({ name: "keys.json", mimeType: "application/json", buffer: Buffer.from(JSON.stringify(rows)) });
  const small = [...Array(100).keys()].map((at) => ({ key: `prod/k${at}`, value: btoa("imported") }));
  const large = (size) => ({ key: "prod/large", value: btoa("x".repeat(size)) });
  await set("prod/k1", "original");
  await set("staging/k1", "stale");
  await open("kv/staging/");
  await press("Import");
  await choose([...small, large(600 * 1024)]);
  await press("Write 101 keys");
  await dialog.getByText(/staging\/large: .*too large/).waitFor();
  assert.equal((await tree("staging/")).length, 1);
  await choose([...small, large(500 * 1024)]);
  await dialog.getByText("too large").waitFor({ state: "detached" });
  await dialog.getByText("Replaces staging/k1").click();
  await dialog.getByRole("cell", { name: "Removed: stale" }).waitFor();
  await fits(page, "import");
  await accessible(page);

  // Another client comes between two transactions: the dialog says how far it got, and goes on with the rest.
  let transactions = 0;
  await page.route("**/v1/txn", async (route) => {
    if (++transactions === 2) await set("staging/k99", "theirs");
    await route.continue();
  });
  await press("Write 101 keys");
  await dialog.getByText('65 of 101 keys are written. failed to set key "staging/k99"').waitFor();
  await press("Go on from the present state");
  await dialog.getByText("Replaces staging/k99").waitFor();
  await confirm("Write 36 keys");
  assert.equal((await tree("staging/")).length, 101);
  assert.equal((await value("staging/large")).length, 500 * 1024);
  assert.deepEqual([(await tree("prod/")).length, await value("prod/k1")], [1, "original"]);

  // A caller with rules is denied and allowed again, in its row and as a new intention.
  const Permissions = [{ Action: "deny", HTTP: { Methods: ["DELETE"] } }, { Action: "allow", HTTP: { PathPrefix: "/" } }];
  const exact = "connect/intentions/exact?source=web&destination=orders";
  await api("PUT", "config", { Kind: "service-defaults", Name: "orders", Protocol: "http" });
  await api("PUT", exact, { Permissions, Description: "kept" });
  await open("intentions");
  await page.getByLabel("Caller", { exact: true }).fill("web");
  await page.getByLabel("Service", { exact: true }).fill("orders");
  await page.getByText("It depends on the request").waitFor();
  await fits(page, "intention-rules");
  await press("2 rules");
  await dialog.getByText("If the method is DELETE: deny").waitFor();
  await confirm("Close");
  const denials = [
    async () => {
      await press("Deny");
      await confirm("Deny");
    },
    async () => {
      await press("New intention");
      await dialog.getByLabel("Caller", { exact: true }).fill("web");
      await dialog.getByLabel("Service", { exact: true }).fill("orders");
      await dialog.getByText("May not call").click();
      await dialog.getByText("These two have an intention already.").waitFor();
      await confirm("Save");
    },
  ];
  for (const deny of denials) {
    await deny();
    assert.deepEqual((await api("GET", exact)).Permissions, [{ Action: "deny", HTTP: { PathRegex: ".*" } }, ...Permissions]);
    await page.locator("output").getByText(/^No, /).waitFor();
    await press("Allow");
    await confirm("Allow");
    const after = await api("GET", exact);
    assert.deepEqual([after.Permissions, after.Description], [Permissions, "kept"]);
  }

  // An intention with an id keeps it, and its metadata.
  const { ID } = await api("POST", "connect/intentions", { SourceName: "web", DestinationName: "mail", Action: "allow", Meta: { team: "shop" } });
  await press("Deny", page.getByRole("row", { name: "mail" }));
  await confirm("Deny");
  const { Action, Meta } = await api("GET", `connect/intentions/${ID}`);
  assert.deepEqual([Action, Meta], ["deny", { team: "shop" }]);

  // A split suggests subsets, and warns while its targets share instances.
  for (const version of ["v1", "v2"]) await api("PUT", "catalog/register", { Node: "host", Address: "127.0.0.1", Service: { ID: version, Service: "shop", Port: 1, Meta: { version } } });
  await open("services/shop/routing");
  await press("Add", page.locator(".card").filter({ hasText: "2. Split" }));
  await press("Add a target");
  await press("Use v1");
  await dialog.getByText("subset v1 and the target without a subset share 1 instance").waitFor();
  await fits(page, "split-overlap");
  await press("Use v2");
  await dialog.getByText("The targets overlap").waitFor({ state: "detached" });
  await confirm("Save");
  assert.deepEqual((await api("GET", "config/service-splitter/shop")).Splits.map(({ ServiceSubset }) => ServiceSubset), ["v1", "v2"]);

  // The example of a policy shows its holder every page without a refusal.
  await open("acls/policies/create");
  await page.getByLabel("Name").fill("example");
  await press("Create");
  await page.getByRole("heading", { name: "example" }).waitFor();
  await api("PUT", "acl/policy", { Name: "sessions", Rules: 'session "host" { policy = "write" }' });
  const holder = await api("PUT", "acl/token", { Policies: [{ Name: "example" }, { Name: "sessions" }] });
  const session = await api("PUT", "session/create", { Node: "host", Behavior: "delete", NodeChecks: [], Checks: [] });
  await set("hidden/lock", "1", session.ID);
  await set("app/setting", "1");
  await page.evaluate((secret) => sessionStorage.setItem("callboard.token", secret), holder.SecretID);
  const refused = [];
  page.on("response", (response) => response.status() === 403 && refused.push(response.url()));
  for (const [path, shown] of [
    ["overview", "Last changes"],
    ["services", "shop"],
    ["services/shop", "v2"],
    ["nodes", "host"],
    ["intentions", "orders"],
    ["sessions", session.ID],
    ["cluster", "Voters"],
    ["kv/app/", "setting"],
  ]) {
    await open(path);
    await page.locator("main").getByText(shown).first().waitFor();
    await until(`all data of ${path}`, async () => (await page.locator("[aria-busy=true]").count()) === 0);
  }
  assert.deepEqual(refused, []);

  // That token does not see all keys, and is told so.
  await open("kv");
  await press("Export");
  await dialog.getByText("it is no complete copy").waitFor();
  const [download] = await Promise.all([page.waitForEvent("download"), confirm("Export 1 key")]);
  assert.deepEqual(JSON.parse(await readFile(await download.path(), "utf8")).map(({ key }) => key), ["app/setting"]);
  await open(`sessions/${session.ID}`);
  await press("Destroy");
  await dialog.getByText("Those keys are deleted too.").waitFor();
  assert.equal(await dialog.getByText("It holds no lock.").count(), 0);
});
