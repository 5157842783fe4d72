// Every dialog that writes: another client changes its subject while it is open, and nothing that was not shown is lost.
//
// Arguments: a management token, the address of the console, and the datacenter that it shows.

import assert from "node:assert/strict";
import { readdirSync, readFileSync } from "node:fs";
import { accessible, args, drive, fits, shots, signIn } from "./browser.mjs";
import { DIALOGS, REPLACE_NOTHING } from "./dialog-list.mjs";

const [token, origin, datacenter] = args;

// The list is complete: each dialog has a name, each name is listed, and nothing else can write.
const root = new URL("../../control/api/console/", import.meta.url);
const READS = /^send\(("GET"|"POST", \S*\/v1\/internal\/acl\/authorize|"PUT", `\/v1\/config\?cas=\$\{NEVER\}`)/;
const names = [];
for (const file of readdirSync(root, { recursive: true }).filter((name) => /^(?!vendor).*\.js$/.test(name))) {
  if (["lib/api.js", "lib/change.js", "parts/action.js"].includes(file)) continue;
  const source = readFileSync(new URL(file, root), "utf8");
  const named = [...source.matchAll(/(?:<\$\{Action\}\s+name=|openDialog\(\{\s*name: |data-change=)"([\w-]+)"/g)].map(([, name]) => name);
  assert.equal(named.length, source.match(/<\$\{Action\}|openDialog\(|useChange\(/g)?.length ?? 0, `each dialog of ${file} has a name`);
  names.push(...named);
  const sent = /import \{[^}]*\bsend\b/.test(source) ? source.match(/\bsend\(.*/g) : [];
  for (const call of sent) assert.match(call, READS, `${file} writes by itself`);
}
assert.deepEqual(names.sort(), [...Object.keys(DIALOGS), ...REPLACE_NOTHING].sort());

await drive(async (page, { expect }) => {
  // Conflicts, and subjects that are gone after a deletion.
  expect(/status (of )?(403|404|409)/);
  await page.goto(`${origin}/ui/${datacenter}/acls/tokens`);
  await signIn(page, token);

  /** @param {"before" | "during"} moment `during`: after the page has looked again, so that only the server can notice it */
  async function attempt(name, prepare, moment) {
    console.log(`trying ${name} ${moment}`);
    const form = page.locator(`form[data-change="${name}"]`);
    const dialog = await prepare(`${name}-${moment}`, { page, form });
    await page.goto(`${origin}/ui/${datacenter}/${dialog.path}`);
    await dialog.open();
    const submit = form.locator("[type=submit]:enabled");
    const label = await submit.textContent();

    let theirs;
    const meddle = async () => {
      await dialog.meddle();
      theirs = await dialog.read();
    };
    const isWrite = (request) => request.method() !== "GET" && !/authorize|cas=18446744073709551615/.test(request.url());
    if (moment === "before") {
      await meddle();
      await dialog.noticed?.();
      assert.equal(await submit.textContent(), label, "the dialog stays what it was");
    } else {
      await page.route(/\/v1\/(?!changes)/, async (route) => {
        if (isWrite(route.request()) && theirs === undefined) await meddle();
        await route.continue();
      });
    }
    await submit.click();

    const conflict = form.locator(".conflict");
    await conflict.getByText("Nothing was written.").waitFor();
    await page.unrouteAll({ behavior: "wait" });
    assert.match(await conflict.locator(".diff").textContent(), dialog.shows, name);
    assert.deepEqual(await dialog.read(), theirs, `${name} keeps the other change`);
    assert.equal(await submit.count(), 0, "a second click cannot write");
    if (moment === "before" && (shots || name === "rule-edit")) await fits(page, `conflict-${name}`);
    if (moment === "before" && ["key-edit", "directory-delete"].includes(name)) await accessible(page);

    await conflict.getByRole("button", { name: "Go on from the present state" }).click();
    if (dialog.refuses) {
      await submit.click();
      await form.getByText(dialog.refuses).waitFor();
      assert.deepEqual(await dialog.read(), theirs, name);
    } else if (dialog.written) {
      await submit.click();
      await (name === "policy-write" ? page.getByText(/^Saved /).waitFor() : form.waitFor({ state: "detached" }));
      await dialog.written(await dialog.read());
    }
  }

  for (const [name, { prepare, needs, unconditional }] of Object.entries(DIALOGS)) {
    if (needs && datacenter !== "dc1") continue;
    if (process.env.CALLBOARD_CONSOLE_DIALOGS && !name.match(process.env.CALLBOARD_CONSOLE_DIALOGS)) continue;
    await attempt(name, prepare, "before");
    if (!unconditional) await attempt(name, prepare, "during");
  }
});
