// Text from users stays text: markup, quotes, right-to-left marks, 10,000 characters.

import assert from "node:assert/strict";
import { api, drive, node } from "./browser.mjs";

const MARKUP = `<img src=x onerror="document.title='owned'"> "quoted" 'single' \`back\` \u202egnp.\u202c &amp; \${1+1}`;
const LONG = "long ".repeat(2000);
const id = `a/b?c#d%2F ${MARKUP}`;

await api("PUT", "/v1/catalog/register", {
  Node: "edge", Address: "10.0.0.1",
  Service: { ID: id, Service: "odd", Port: 1, Tags: [MARKUP, "<b>tag</b>"], Meta: { note: MARKUP, plain: LONG.slice(0, 500) } },
  Checks: [
    { CheckID: "markup", Name: MARKUP, ServiceID: id, Status: "critical", Output: MARKUP, Notes: MARKUP },
    { CheckID: "long", Name: "long", ServiceID: id, Status: "warning", Output: LONG },
  ],
});

// The middle of a long link is cut off by its cell.
const START = { position: { x: 4, y: 8 } };

await drive(async (page) => {
  const wide = () => page.evaluate(() => document.documentElement.scrollWidth > innerWidth);
  const check = async (path, text = "onerror") => {
    await page.goto(`${node}/ui/dc1/${path}`);
    await page.getByText(text).filter({ visible: true }).first().waitFor();
    assert.equal(await page.locator("main img, main b").count(), 0, `markup became elements in ${path}`);
    assert.ok(!(await page.title()).startsWith("owned"), path);
    assert.ok(!(await wide()), `${path} is too wide`);
  };
  await check("overview");
  await check("services?filter=odd");
  await check("services/odd");
  await check("services/odd/checks");
  await check("events");
  await api("PUT", "/v1/traffic", { Caller: MARKUP, Process: "p", PeriodMs: 5000, Services: [{ Service: "odd", Calls: 5, Endpoints: [{ ID: id, Node: "edge", Ejected: "connect" }, { ID: MARKUP, Node: "edge", Ejected: "connect" }] }] });
  await check("overview", "ejected by <img");
  await check("services/odd", "ejected by <img");
  await check("balance/odd");
  await check("topology");
  await check("services/odd/callers");
  await check("nodes/edge");
  // The link to the instance finds it, whatever its id.
  await page.locator(".row-link").first().click(START);
  await page.getByRole("heading", { level: 1, name: "a/b?c#d%2F" }).waitFor();
  await page.getByRole("heading", { name: "Registration" }).waitFor();
  await page.reload();
  await page.getByRole("heading", { name: "Registration" }).waitFor();
  assert.equal(await page.locator("main pre.output").filter({ hasText: "onerror" }).textContent(), MARKUP.trim());
  assert.equal((await page.locator("main pre.output").filter({ hasText: "long long" }).textContent()).length, LONG.trim().length);
  assert.equal(await page.locator("main img, main b").count(), 0);
  assert.ok(!(await wide()));
});
