// The picture of the manual: five minutes of calls, in which a new version fails under load and its release aborts itself.

import { setTimeout as sleep } from "node:timers/promises";
import { api, drive, figure, node, shots } from "./browser.mjs";
import { callCheckout, deploy } from "./checkout.mjs";
import { put } from "./fleet.mjs";

async function pass(seconds) {
  // A sign of life for the harness.
  console.log(`waiting ${seconds} s`);
  await sleep(seconds * 1000);
}
const current = async () => (await api("GET", "/v1/release/checkout"))[0].Current;

for (const number of [1, 2, 3]) await deploy(number, "1", 16 + 3 * number);
await pass(5);
await callCheckout(70);
await pass(60);
await put("/v1/release/checkout", { Version: "2" });
const canary = await deploy(4, "2", 26);
while ((await current()).Percent < 25) await pass(5);
await pass(40);
Object.assign(canary, { failing: 0.08, delay: 40 });
while ((await current()).State === "running") await pass(5);
await pass(75);

await drive(async (page) => {
  await page.setViewportSize({ width: 1280, height: 720 });
  await page.goto(`${node}/ui/dc1/services/checkout`);
  for (const text of ["The release of version 2 is aborted", "Release of version 2 aborted", "Live"]) {
    await page.getByText(text).waitFor();
  }
  const { y, height } = await page.getByRole("region", { name: "Last hour" }).boundingBox();
  await page.setViewportSize({ width: 1280, height: Math.floor(y + height + 15) });
  const picture = await page.screenshot({ path: shots && `${shots}/console.png` });
  figure("the screenshot", picture.length / 1000, 200, "KB");
});
