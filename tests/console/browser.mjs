// What the scripts share: a browser that reports every problem.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";
import { flap, populate, shop } from "./fleet.mjs";
import { useKeyboard } from "./keyboard.mjs";
import { LIMIT, until } from "./node.mjs";

export { api, args, figure, harness, node, until } from "./node.mjs";

const modules = process.env.CALLBOARD_NPM_MODULES;
const { chromium } = createRequire(join(modules, "x.js"))("playwright-core");
const axeSource = readFileSync(join(modules, "axe-core/axe.min.js"), "utf8");

/** Whether this is a long run: at three servers, among 3,000 instances and with traffic. */
export const inFleet = Boolean(process.env.CALLBOARD_CONSOLE_INPUT);

/** The directory for screenshots, if they are wanted. */
export const shots = process.env.CALLBOARD_CONSOLE_SHOTS;

// Without these, Chromium sends requests of its own to hosts outside.
const QUIET = [
  "--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking",
  "--disable-component-update", "--disable-sync",
];

/**
 * Runs a script in a new browser, and fails if the page had a problem.
 * @param {(page: import("playwright-core").Page, tools: { expect: (problem: RegExp) => void, asks: Function }) => Promise<void>} script
 * `expect` names problems that the script causes on purpose; `asks` runs a step at which the browser must ask about unsaved input
 */
export async function drive(script) {
  if (inFleet) {
    await populate(Number(process.env.CALLBOARD_CONSOLE_INSTANCES ?? 3000));
    await shop();
    flap(1, 3);
  }
  // Chromium's sandbox does not work for root.
  const browser = await chromium.launch({ executablePath: "/usr/bin/chromium", args: QUIET, chromiumSandbox: process.getuid() !== 0 });
  const context = await browser.newContext({ viewport: { width: 1440, height: 900 }, reducedMotion: "reduce" });
  context.setDefaultTimeout(LIMIT);
  const problems = [];
  const expected = [];
  const page = await context.newPage();
  if (process.env.CALLBOARD_CONSOLE_INPUT === "keyboard") useKeyboard(page);
  page.on("console", (message) => message.type() === "error" && problems.push(`console: ${message.text()} (${message.location().url})`));
  page.on("pageerror", (error) => problems.push(`exception: ${error.stack}`));
  page.on("requestfailed", (request) => {
    // The page itself ends requests whose answer it no longer needs.
    if (request.failure()?.errorText !== "net::ERR_ABORTED") problems.push(`failed: ${request.url()} ${request.failure()?.errorText}`);
  });
  page.on("response", (response) => response.status() >= 400 && problems.push(`status ${response.status()}: ${response.url()}`));
  await page.exposeFunction("reportViolation", (text) => problems.push(`content policy: ${text}`));
  await page.addInitScript(() =>
    document.addEventListener("securitypolicyviolation", (event) => globalThis.reportViolation(`${event.violatedDirective} ${event.blockedURI}`)),
  );
  let answer = null;
  page.on("dialog", async (dialog) => {
    if (!answer) problems.push(`question: ${dialog.type()} at ${page.url()}`);
    await dialog[answer ?? "accept"]();
    answer = null;
  });
  const asks = async (step, reply) => {
    answer = reply;
    await step();
    await until(`a question at ${step}`, () => !answer);
  };
  try {
    await script(page, { expect: (problem) => expected.push(problem), asks });
    const unexpected = problems.filter((problem) => !expected.some((pattern) => pattern.test(problem)));
    assert.deepEqual(unexpected, [], "problems in the browser");
  } catch (error) {
    console.error(`at ${page.url()}\n${problems.join("\n")}`);
    throw error;
  } finally {
    await browser.close();
  }
  // Traffic and flapping checks would go on.
  process.stdout.write("", () => process.exit());
}

/** Fails on findings of axe-core, in both themes, which differ only in their colours. */
export async function accessible(page) {
  for (const [colorScheme, options] of [["light", {}], ["dark", { runOnly: ["color-contrast"] }]]) {
    await page.emulateMedia({ colorScheme });
    if (!(await page.evaluate(() => "axe" in globalThis))) await page.evaluate(axeSource);
    const findings = await page.evaluate(async (options) => {
      const { violations } = await globalThis.axe.run(document, { resultTypes: ["violations"], ...options });
      return violations.map(({ id, help, nodes }) => `${id}: ${help}: ${nodes.slice(0, 3).map((one) => `${one.html.slice(0, 200)} ${one.failureSummary}`).join(" | ")}`);
    }, options);
    assert.deepEqual(findings, [], `${colorScheme}: ${page.url()}`);
  }
}

/** Fails if the page or its dialog is wider than a narrow or a wide screen. */
export async function fits(page, name) {
  await page.emulateMedia({ colorScheme: "light" });
  for (const width of [390, 1440]) {
    await page.setViewportSize({ width, height: 900 });
    if (shots) await page.screenshot({ path: `${shots}/${name}-${width}.png`, fullPage: true });
    const overflows = await page.locator("html, dialog").evaluateAll((all) => all.filter((one) => one.scrollWidth > one.clientWidth).map(({ tagName }) => tagName));
    assert.deepEqual(overflows, [], `${name} is wider than ${width} px`);
  }
}

/** Enters a token where the page offers it. */
export async function signIn(page, secret) {
  await page.getByRole("button", { name: /^(Sign in|Use another token)$/ }).first().click();
  await page.getByLabel("Secret ID").fill(secret);
  await page.keyboard.press("Enter");
  await page.getByRole("dialog", { name: "Access token" }).waitFor({ state: "detached" });
}
