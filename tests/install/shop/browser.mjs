// Visits the shop with Chromium, through each edge in turn, and orders a book there.
// Arguments: the directory of the npm modules, the file of the certificate that the edges must have, and their addresses.

import { createHash, X509Certificate } from "node:crypto";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";

const [modules, file, ...edges] = process.argv.slice(2);
const { chromium } = createRequire(join(modules, "x.js"))("playwright-core");

// Chromium does not read the CAs of the system, so it is told to accept this one key.
const key = new X509Certificate(readFileSync(file)).publicKey.export({ type: "spki", format: "der" });
const pin = createHash("sha256").update(key).digest("base64");

for (const edge of edges) {
  const args = [`--host-resolver-rules=MAP shop.example.com ${edge}`, `--ignore-certificate-errors-spki-list=${pin}`];
  // Chromium's sandbox does not work for root.
  const browser = await chromium.launch({ executablePath: "/usr/bin/chromium", args, chromiumSandbox: false });
  const page = await browser.newPage();

  const response = await page.goto("http://shop.example.com/", { timeout: 60_000 });
  const { ipAddress } = await response.serverAddr();
  const protocol = await page.evaluate(() => performance.getEntriesByType("navigation")[0].nextHopProtocol);
  const order = await page.evaluate(async () => (await fetch("/", { method: "POST", body: "book" })).text());

  console.log(`${page.url()} at ${ipAddress} with ${protocol}: ${order}`);
  await browser.close();
}
