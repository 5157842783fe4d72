// payment is down, so checkout and frontend fail. The console tells one story, and draws twelve services whole.

import assert from "node:assert/strict";
import { accessible, api, drive, node, shots } from "./browser.mjs";

await drive(async (page) => {
  const shoot = (name) => shots && page.screenshot({ path: `${shots}/outage-${name}.png` });
  await page.setViewportSize({ width: 1440, height: 900 });

  await page.goto(`${node}/ui/dc1/overview`);
  const first = page.locator(".urgent li").first();
  await first.getByText(/exited with 2.*checkout and frontend suffer/).waitFor();
  assert.equal(await page.locator(".urgent li", { hasText: "because of" }).count(), 0);
  assert.match(await first.locator(".next a").getAttribute("href"), /services\/payment/);
  await accessible(page);
  await shoot("overview");

  await page.goto(`${node}/ui/dc1/services/frontend`);
  await page.getByRole("region", { name: "Failing calls" }).getByRole("link", { name: "payment" }).waitFor();
  await shoot("service");

  for (const [Caller, called] of [
    ["frontend", ["recommendation-service", "product-catalog", "currency-service"]],
    ["checkout", ["shipping-service", "notification-service"]],
    ["shipping-service", ["address-validation"]],
    ["address-validation", ["geocoding-postgres"]],
  ]) {
    await api("PUT", "/v1/traffic", { Caller, Process: "p", PeriodMs: 5000, Services: called.map((Service) => ({ Service, Calls: 999, Errors: 1 })) });
  }
  await page.goto(`${node}/ui/dc1/topology`);
  await page.getByRole("button", { name: /^geocoding-postgres/ }).waitFor();
  const parts = ".topology > .scroll, .graph strong";
  await page.waitForFunction((parts) => [...document.querySelectorAll(parts)].every((it) => it.scrollWidth <= it.clientWidth), parts);
  await shoot("topology");
});
