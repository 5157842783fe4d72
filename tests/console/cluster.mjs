// Sessions and locks, events and the change log, intentions, certificates, members and settings.

import assert from "node:assert/strict";
import { accessible, api, drive, inFleet, node, until } from "./browser.mjs";

const MARKUP = `<b>"bold"</b>`;
const { ID: session } = await api("PUT", "/v1/session/create", { Name: MARKUP, Behavior: "delete", TTL: "1h" });
await api("PUT", `/v1/kv/jobs/nightly?acquire=${session}`, "host");
const register = (Status, Output) =>
  api("PUT", "/v1/catalog/register", {
    Node: "edge", Address: "10.0.0.1", Service: { ID: "web-1", Service: "web", Port: 80 },
    Check: { CheckID: "up", Name: "port 80", ServiceID: "web-1", Status, Output },
  });
await register("passing", "");

await drive(async (page, { expect }) => {
  // A key that does not exist, and access control that is off.
  expect(/40[14].*\/v1\/(kv\/a|acl\/tokens)\b/);
  const press = (name) => page.getByRole("button", { name, exact: true }).click();
  const title = (name) => page.getByRole("heading", { level: 1, name, exact: true }).waitFor();
  const dialog = page.getByRole("dialog").last();
  const open = async (keys, name) => {
    for (const key of keys) await page.keyboard.press(key);
    await title(name);
    await page.locator("main .loading").first().waitFor({ state: "detached" });
    await accessible(page);
  };

  // A session with its lock; destroying it says what becomes of the key.
  await page.goto(`${node}/ui/dc1/overview`);
  await title("Overview");
  await open("gl", "Sessions and locks");
  await page.getByRole("link", { name: "jobs/nightly" }).waitFor();
  await page.getByRole("link", { name: MARKUP }).click();
  await title(MARKUP);
  await accessible(page);
  await press("Destroy");
  await dialog.getByText("This deletes 1 key:").waitFor();
  await accessible(page);
  await dialog.getByRole("button", { name: "Destroy" }).click();
  await title("Sessions and locks");
  assert.deepEqual(await api("GET", "/v1/session/list"), []);
  assert.deepEqual(await api("GET", "/v1/kv/?keys&separator=").catch(() => []), []);

  // The change log follows by itself, and shows the output as text.
  await open("ge", "Events");
  await register("critical", `${MARKUP} refused`);
  await page.getByText(`${MARKUP} refused`).waitFor();
  await page.getByText("Checks", { exact: true }).click();
  await page.getByText("web has its first instance").waitFor({ state: "detached" });
  await page.getByRole("listitem").filter({ hasText: `${MARKUP} refused` }).getByText("(was passing)").waitFor();
  await accessible(page);
  assert.equal(await page.locator("main b").count(), 0);

  // A user event.
  await page.getByRole("tab", { name: "User events" }).click();
  await press("Fire an event");
  await dialog.getByLabel("Name").fill("deploy");
  await dialog.getByLabel("Payload").fill("v2 & more");
  await dialog.getByRole("button", { name: "Fire" }).click();
  await page.getByRole("cell", { name: "v2 & more" }).waitFor();
  const [event] = await api("GET", "/v1/event/list");
  assert.deepEqual([event.Name, Buffer.from(event.Payload, "base64").toString()], ["deploy", "v2 & more"]);
  await accessible(page);

  // Intentions: written, answered, changed, deleted.
  await open("gi", "Intentions");
  await press("New intention");
  await dialog.getByLabel("Caller").fill("web");
  await dialog.getByText("May not call").click();
  await dialog.getByLabel("Service", { exact: true }).fill("db");
  await accessible(page);
  await press("Save");
  await page.getByRole("row", { name: /web No db/ }).waitFor();
  await page.locator("section").getByLabel("Caller").fill("web");
  await page.locator("section").getByLabel("Service", { exact: true }).fill("db");
  await page.getByText("No, it may not").waitFor();
  await press("Allow");
  await dialog.getByRole("button", { name: "Allow" }).click();
  await page.getByText("Yes, it may").waitFor();
  assert.equal((await api("GET", "/v1/connect/intentions"))[0].Action, "allow");
  await accessible(page);
  await press("Delete");
  await dialog.getByRole("button", { name: "Delete" }).click();
  await until("the deletion", async () => !(await api("GET", "/v1/connect/intentions"))?.length);

  // The balancer: shares, the instance of a key, and what changes when it leaves.
  await register("passing", "");
  await api("PUT", "/v1/catalog/register", { Node: "edge", Address: "10.0.0.1", Service: { ID: "web-2", Service: "web", Port: 81 } });
  await open("gb", "Balancer laboratory");
  await page.getByLabel("Service", { exact: true }).fill("web");
  await page.keyboard.press("Enter");
  await page.getByText("50 %").nth(1).waitFor();
  await page.getByLabel("Key", { exact: true }).fill("customer 7");
  await page.getByText("100 %").waitFor();
  await accessible(page);
  const owner = page.getByRole("row").filter({ hasText: "100 %" });
  await owner.getByRole("button", { name: "If it leaves?" }).click();
  await page.getByText("Gone").waitFor();
  await page.getByText("100 %").nth(1).waitFor();
  await accessible(page);

  // The cluster: a single server can neither hand over nor be removed.
  await open("gc", "Cluster");
  await page.getByText(inFleet ? "3, of which 2 must be up" : "None: there is only one server").waitFor();
  assert.equal(await page.getByRole("button", { name: "Remove" }).first().isDisabled(), !inFleet);
  await page.getByRole("tab", { name: "Members" }).click();
  await page.getByRole("link", { name: "n1" }).waitFor();
  await accessible(page);
  await page.getByRole("tab", { name: "Settings" }).click();
  await page.getByRole("searchbox").fill("DNSDomain");
  await page.getByRole("row", { name: "DNSDomain consul" }).waitFor();
  await accessible(page);
  await page.getByRole("link", { name: "Certificates" }).click();
  await title("Certificates");
  await page.getByText("Signs new certificates").waitFor();
  await accessible(page);

  // Access control is off, and the page says how to turn it on.
  await page.getByRole("link", { name: "Access control" }).click();
  await page.getByText("Access control is off").waitFor();

  await page.setViewportSize({ width: 390, height: 844 });
  for (const path of ["kv", "kv/a/edit?edit=yes", "sessions", "events", "intentions", "cluster", "cluster?tab=settings", "certificates", "balance/web", "acls/tokens"]) {
    await page.goto(`${node}/ui/dc1/${path}`);
    await page.getByRole("heading", { level: 1 }).waitFor();
    await page.locator("main .loading").first().waitFor({ state: "detached" });
    assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `${path} is too wide`);
  }
});
