// The picture of the manual: six minutes of calls, in which a canary is deployed and then begins to fail.

import { setTimeout as sleep } from "node:timers/promises";
import { drive, figure, node, shots } from "./browser.mjs";
import { callCheckout, deploy } from "./checkout.mjs";
import { put } from "./fleet.mjs";

async function pass(seconds) {
  // A sign of life for the harness.
  console.log(`waiting ${seconds} s`);
  await sleep(seconds * 1000);
}
const configure = (Kind, fields) => put("/v1/config", { Kind, Name: "checkout", ...fields });
const split = (percent) => configure("service-splitter", { Splits: [{ Weight: 100 - percent, ServiceSubset: "v1" }, { Weight: percent, ServiceSubset: "v2" }] });

await configure("service-defaults", { Protocol: "http" });
await configure("service-resolver", { DefaultSubset: "v1", Subsets: { v1: { Filter: "Service.Meta.version == v1" }, v2: { Filter: "Service.Meta.version == v2" } } });
for (const number of [1, 2, 3]) await deploy(number, "v1", 16 + 3 * number);
await pass(5);
await callCheckout(70);
await pass(75);
const canary = await deploy(4, "v2", 30);
await pass(30);
await split(10);
await pass(90);
await split(40);
for (const failing of [0, 0.03, 0.08, 0.16, 0.22, 0.25]) {
  Object.assign(canary, { failing, delay: 34 + 140 * failing });
  await pass(28);
}

await drive(async (page) => {
  await page.setViewportSize({ width: 1280, height: 720 });
  await page.goto(`${node}/ui/dc1/services/checkout`);
  for (const text of ["2 rule changes", "checkout-4 registered", "of calls fail", "Live"]) await page.getByText(text).waitFor();
  const { y, height } = await page.getByRole("region", { name: "Last hour" }).boundingBox();
  await page.setViewportSize({ width: 1280, height: Math.floor(y + height + 15) });
  const picture = await page.screenshot({ path: shots && `${shots}/console.png` });
  figure("the screenshot", picture.length / 1000, 150, "KB");
});
