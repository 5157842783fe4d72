// Edges in trouble, from summaries that the script writes: certificates that expire, orders that fail, and processes that vanish.

import assert from "node:assert/strict";
import { accessible, api, drive, fits, node } from "./browser.mjs";

const DAY = 86400;
const MARKUP = "<img src=x>";
const now = Math.floor(Date.now() / 1000);
const certificate = (Name, age, left) => ({ Name, NotBefore: now - age * DAY, NotAfter: now + left * DAY });

const Routes = [
  { From: "shop.test/api", To: "api", IsRedirect: false },
  { From: ":5432", To: "db", IsRedirect: false },
  { From: "www.shop.test", To: `shop.test/${MARKUP}`, IsRedirect: true },
];
const shared = [certificate("shop.test", 80, 10), certificate("brief.test", 2, 4)];
const states = {
  h1: {
    Routes,
    RoutesOmitted: 3,
    Certificates: [...shared, certificate("old.test", 91, -1), certificate("early.test", -1, 90)],
    FailedOrders: [{ Name: "new.test", Cause: "dns", Detail: `no record for ${MARKUP}`, RetryAt: now + DAY }],
    Refused: { NoRoute: 7, Malformed: 2 },
  },
  h2: { Routes: Routes.slice(0, 2), Certificates: shared, Faults: [`${MARKUP}.crt has no key`], Refused: { NoRoute: 5 } },
};

function report(Caller, Host, state) {
  const summary = { Caller, Process: Host, PeriodMs: 1000, Edge: { Host, ...state }, Life: { Host, Watched: true } };
  return api("PUT", "/v1/traffic", summary);
}

const reportRunning = () => Promise.all(Object.entries(states).map(([host, state]) => report("public", host, state)));
await reportRunning();
setInterval(reportRunning, 1000);

// These two report once, and vanish. They come last, because a later process would count as their replacement.
await report("public", "h3", {});
await report("gone", "h4", {});

await drive(async (page) => {
  const row = (name) => page.getByRole("row", { name });
  const status = (name, tone) => row(name).locator(`.status.${tone}`);

  await page.goto(`${node}/ui/dc1/services`);
  await row(/^gone – Down 0 of 1/).waitFor();
  await row(/^public – Failing 2 of 3/).waitFor();
  await fits(page, "edge-trouble-services");

  await page.goto(`${node}/ui/dc1/overview`);
  await page.locator("li[data-kind=vanished] a[href$='services/gone']").first().waitFor();
  await page.locator("li[data-kind=edge] a[href$='services/public']").first().click();

  await status(/^h3 Missing for/, "critical").waitFor();
  await status(/^old.test Expired .* h1$/, "critical").waitFor();
  await status(/^early.test Not valid before/, "critical").waitFor();
  await status(/^shop.test In 10 days .* All hosts$/, "warning").waitFor();
  await status(/^brief.test In 4 days/, "passing").waitFor();
  await page.getByRole("region", { name: "Needs attention" }).getByText(/^certificate for old.test of public on h1: expired/).waitFor();
  await page.getByText("Requests refused in the last minute: 12 without a route, 2 malformed.").waitFor();
  await row(/^shop.test\/api api All hosts$/).getByRole("link", { name: "api" }).waitFor();
  await row(`www.shop.test Redirect to shop.test/${MARKUP} h1`).waitFor();
  await page.getByText("And 3 more routes.").waitFor();
  await page.getByText(`the order has failed: the CA finds no address for the name (no record for ${MARKUP})`).waitFor();
  assert.equal(await page.locator("main img").count(), 0);
  await accessible(page);
  await fits(page, "edge-trouble");
});
