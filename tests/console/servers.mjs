// What needs several servers: another leader, a snapshot, a lost majority, and removing a server and a member.

import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { gunzipSync } from "node:zlib";
import { accessible, api, drive, fits, harness, node, until } from "./browser.mjs";
import { leader, put } from "./fleet.mjs";

await put("/v1/kv/in-the-snapshot", "");
await until("three voters", async () => (await api("GET", "/v1/status/peers")).length === 3);

await drive(async (page, { expect }) => {
  const confirm = (name) => page.getByRole("dialog").getByRole("button", { name }).click();
  const act = async (row, name) => {
    await page.getByRole("row", { name: row }).getByRole("button", { name }).click();
    await accessible(page);
    await confirm(name);
    await page.getByRole("dialog").waitFor({ state: "detached" });
  };
  await page.goto(`${node}/ui/dc1/cluster`);
  await page.getByRole("button", { name: "Save a snapshot" }).click();
  const [download] = await Promise.all([page.waitForEvent("download"), confirm("Download")]);
  assert.ok(gunzipSync(await readFile(await download.path())).includes("in-the-snapshot"));

  const next = (await leader()) === "n2" ? "n3" : "n2";
  await act(next, "Make leader");
  await until("the new leader", async () => (await leader()) === next);
  await page.getByRole("row", { name: `${next} Leader` }).waitFor();

  // Without a majority, the page has what gossip knows, and calls no server healthy.
  expect(/500.*autopilot/);
  for (const name of ["n2", "n3", "agent"]) await harness(`kill ${name}`);
  await page.getByText(/no contact with a leader.* [2-9] s ago/).waitFor();
  await page.getByText("None. Changes fail until one is elected.").waitFor();
  await page.getByRole("row", { name: `${next} Failed` }).waitFor();
  assert.equal(await page.getByText("Healthy").count(), 0);
  await fits(page, "no-majority");
  await accessible(page);
  await harness("start n2");
  await page.getByRole("button", { name: "Live" }).waitFor();

  await act(/n3 .*failed/, "Remove");
  await until("two servers", async () => (await api("GET", "/v1/status/peers")).length === 2);
  await page.getByRole("tab", { name: "Members" }).click();
  await act("agent Failed", "Remove");
  await until("the end of the agent", async () => (await api("GET", "/v1/catalog/nodes")).every(({ Node }) => Node !== "agent"));
});
