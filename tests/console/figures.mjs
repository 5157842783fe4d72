// How quick and how cheap an open tab is: among 3,000 instances with one flapping check, then among 5,000 with 50 changes a second.

import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { drive, figure, node } from "./browser.mjs";
import { flap, instance, populate, setCheck, shop } from "./fleet.mjs";

const seconds = Number(process.env.CALLBOARD_CONSOLE_SECONDS);
await populate(3000);
await shop();

await drive(async (page) => {
  const open = async (path) => {
    await page.goto(`${node}/ui/dc1/${path}`);
    await page.getByRole("heading", { level: 1 }).waitFor();
    await page.locator("main .loading").first().waitFor({ state: "detached" });
  };

  // From before the request until the frame with the change.
  const { Service, ID, Node } = instance(0);
  for (const [path, part, text, limit] of [
    ["overview", ".figures", "1 critical", 1000],
    // The node judges problems on request, and the page asks for them every two seconds.
    ["overview", ".overview-columns > :first-child", `${ID} on ${Node}`, 3000],
    ["services", "main", "9 of 10", 1000],
    [`services/${Service}`, "main", "503 Service", 1000],
  ]) {
    await open(path);
    const delays = [];
    for (let turn = 0; turn < 10; turn++) {
      await sleep(1000);
      const [begun, fails] = [performance.now(), turn % 2 === 0];
      await setCheck(0, fails ? "critical" : "passing");
      await page.waitForFunction(([part, text, fails]) => document.querySelector(part).textContent.includes(text) === fails, [part, text, fails]);
      delays.push(performance.now() - begun);
    }
    figure(`${path}: slowest of 10 changes of "${text}" on screen`, Math.max(...delays), limit, "ms");
  }

  let [stop, requests] = [flap(1, 1), 0];
  page.on("request", () => requests++);
  for (const path of ["overview", "services", `services/${Service}`, "nodes", "events", "topology", "balance/stock?caller=checkout&without=stock-1"]) {
    await open(path);
    requests = 0;
    await sleep(8000);
    figure(`${path}: with one flapping check`, requests / 8, 5, "requests a second");
  }
  stop();

  await populate(5000, 3000);
  stop = flap(50, 500);
  await open("services");
  // The browser's own measure, from a key to the next frame. It leaves out what takes less than 16 ms.
  await page.evaluate(() => {
    globalThis.slowest = 16;
    const note = ({ duration }) => (globalThis.slowest = Math.max(globalThis.slowest, duration));
    new PerformanceObserver((list) => list.getEntries().forEach(note)).observe({ type: "event", durationThreshold: 16 });
    // The list follows the field by one frame.
    const frame = () => new Promise((done) => requestAnimationFrame(() => setTimeout(done)));
    globalThis.lists = [];
    document.addEventListener("keydown", ({ timeStamp }) => (globalThis.pressed = timeStamp));
    document.addEventListener("input", async () => {
      const begun = globalThis.pressed;
      await frame().then(frame);
      globalThis.lists.push(performance.now() - begun);
    });
  });
  await page.keyboard.press("/");
  const tools = await page.context().newCDPSession(page);
  let keys = 0;
  /** Types and deletes a filter for some time, and returns the memory of scripts and elements in MB. */
  const type = async (seconds) => {
    for (const end = performance.now() + seconds * 1000; performance.now() < end; console.log(`${keys} keys`)) {
      for (const key of [..."mail-1", ...Array(6).fill("Backspace")]) {
        await page.keyboard.press(key);
        keys++;
        await sleep(250);
      }
    }
    // The page goes on between a collection and the reading, which then includes new garbage.
    const readings = [];
    while (readings.length < 7) {
      await tools.send("HeapProfiler.collectGarbage");
      const { usedSize, embedderHeapUsedSize } = await tools.send("Runtime.getHeapUsage");
      readings.push((usedSize + embedderHeapUsedSize) / 1e6);
    }
    console.log(`# memory after collections: ${readings.map((size) => size.toFixed(1)).join(", ")} MB`);
    return Math.min(...readings);
  };
  const [before, after] = [await type(20), await type(seconds)];
  const rate = stop();
  console.log(`# 5,000 instances, ${rate.toFixed(1)} changes a second, ${seconds} s`);
  figure(`slowest of ${keys} keys`, await page.evaluate(() => globalThis.slowest), 100, "ms");
  const lists = (await page.evaluate(() => globalThis.lists)).map(Math.round).sort((a, b) => a - b);
  console.log(`# from a key to the filtered list: median ${lists[lists.length >> 1]} ms, slowest ${lists.at(-1)} ms`);
  figure(`growth of memory from ${before.toFixed(1)} to ${after.toFixed(1)} MB`, (after / before - 1) * 100, 20, "%");
  assert.ok(rate > 49, "the cluster took the changes");
});
