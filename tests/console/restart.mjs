// The server is killed and comes back: the page says so, keeps its data, and goes on by itself.

import assert from "node:assert/strict";
import { accessible, api, drive, node } from "./browser.mjs";

const service = (Port) => api("PUT", "/v1/agent/service/register", { Name: "web", Port });
await service(8001);

await drive(async (page, { expect }) => {
  expect(/ERR_CONNECTION_REFUSED|ERR_CONNECTION_RESET|ERR_INCOMPLETE_CHUNKED|ERR_EMPTY_RESPONSE|ERR_SOCKET_NOT_CONNECTED/);
  // A node that has just started may not know its leader yet.
  expect(/status 50\d|status of 50\d/);
  await page.goto(`${node}/ui/dc1/services/web`);
  await page.getByText("127.0.0.1:8001").waitFor();
  await page.getByRole("button", { name: "Live" }).waitFor();
  await page.evaluate(() => (globalThis.samePage = true));

  console.log("kill");
  const killed = Date.now();
  await page.getByText(/The server does not answer. This is the data of/).waitFor();
  assert.ok(Date.now() - killed < 2000, `the page said so after ${Date.now() - killed} ms`);
  assert.ok(await page.getByText("127.0.0.1:8001").isVisible(), "the last data stays");
  await page.getByText(/, [2-9] s ago/).waitFor();
  await accessible(page);

  console.log("start");
  await page.getByRole("button", { name: "Live" }).waitFor();
  await service(8002);
  await page.getByText("127.0.0.1:8002").waitFor();
  assert.ok(await page.evaluate(() => globalThis.samePage), "the page was not loaded again");
});
