// Every page of a full cluster fits three widths and is accessible. `CALLBOARD_CONSOLE_SHOTS` names a directory for screenshots.

import assert from "node:assert/strict";
import { accessible, api, drive, node, shots, until } from "./browser.mjs";

const PAGES = [
  "overview", "services", "services/billing-0", "services/billing-0/checks", "services/stock", "services/stock/history", "services/stock/routing", "services/stock/callers", "services/stock/calls",
  "services/checkout/instances/shop/checkout-1", "nodes", "nodes/host-1", "kv/shop/", "kv/shop/limits.json/edit", "sessions", "topology",
  "balance/stock", "events", "cluster", "cluster?tab=members", "cluster?tab=settings", "intentions", "certificates",
];

const { ID } = await api("PUT", "/v1/session/create", { Name: "nightly report" });
await api("PUT", `/v1/kv/shop/jobs/report?acquire=${ID}`, "host-1");
await api("PUT", "/v1/kv/shop/limits.json", { rate: 100, burst: 20 });
await api("PUT", "/v1/config", { Kind: "service-intentions", Name: "stock", Sources: [{ Name: "checkout", Action: "allow" }, { Name: "search", Action: "deny" }] });

await drive(async (page) => {
  await until("traffic", async () => (await api("GET", "/v1/traffic")).Edges.length === 6);
  const findings = [];
  for (const path of PAGES) {
    console.log(path);
    await page.goto(`${node}/ui/dc1/${path}`);
    await page.getByRole("heading", { level: 1 }).waitFor();
    await page.locator("main .loading").first().waitFor({ state: "detached" });
    for (const width of [1440, 1024, 390]) {
      await page.setViewportSize({ width, height: 800 });
      // The other scripts check the widest.
      if (width === 390) await accessible(page).catch((error) => findings.push(`${path}: ${error.actual ?? error}`));
      for (const colorScheme of shots ? ["light", "dark"] : []) {
        await page.emulateMedia({ colorScheme });
        await page.screenshot({ path: `${shots}/${path.replace(/\W+/g, "-")}-${width}-${colorScheme}.png` });
      }
      if ((await page.evaluate(() => document.querySelector(".rows th")?.offsetWidth)) < 64) findings.push(`${path} has no room for names at ${width} px`);
      if (await page.evaluate(() => document.documentElement.scrollWidth > innerWidth)) findings.push(`${path} is wider than ${width} px`);
    }
  }
  assert.ok(!findings.length, findings.join("\n"));
});
