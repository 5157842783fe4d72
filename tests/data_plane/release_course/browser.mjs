// Twenty visitors reload a page in Chromium, until the release is over and each has the build `b222`.
// Prints the builds that they saw in turn.
// Arguments: the directory of the npm modules, the port of the edge, and the URL of the release.

import assert from "node:assert";
import { createRequire } from "node:module";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

const [modules, port, release] = process.argv.slice(2);
const { chromium } = createRequire(join(modules, "x.js"))("playwright-core");
const browser = await chromium.launch({ executablePath: "/usr/bin/chromium" });
const page = await browser.newPage();
const context = page.context();

// They take turns at one tab, each with cookies of its own.
const visitors = Array.from({ length: 20 }, () => ({ cookies: [], builds: [] }));
let isOver = false;
for (let turn = 0; !isOver || visitors.some(({ builds }) => builds.at(-1) !== "b222"); turn++) {
  const visitor = visitors[turn % visitors.length];
  await context.clearCookies();
  await context.addCookies(visitor.cookies);
  await page.goto(`http://127.0.0.1:${port}/`, { timeout: 120_000 });
  visitor.cookies = await context.cookies();

  const build = await page.innerText("body");
  if (build !== visitor.builds.at(-1)) visitor.builds.push(build);

  const loaded = await page.evaluate(() => window.more?.().catch(String));
  const [{ Current }] = await (await fetch(release)).json();
  // At 100 %, a page that is still loading loses its version, as in any deployment.
  assert(loaded === build || (build === "a111" && Current.Percent === 100), `${build} has loaded ${loaded}`);
  assert.notEqual(Current.State, "aborted", Current.Reason);
  isOver = Current.State === "promoted";
  if (turn === visitors.length - 1) console.log("all have come");
  await sleep(300);
}

console.log([...new Set(visitors.map(({ builds }) => builds.join(" ")))].join(", "));
await browser.close();
