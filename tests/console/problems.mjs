// The overview lists a problem of each kind in the arguments, with its next step.

import { args, drive, node, shots } from "./browser.mjs";

await drive(async (page, { expect }) => {
  // A cluster with problems fails some requests.
  expect(/status (of )?(429|50[03])/);
  await page.goto(`${node}/ui/dc1/overview`);
  for (const kind of args) await page.locator(`.urgent li[data-kind=${kind}]`).first().getByText(/^Next step: \w/).waitFor();
  if (shots) await page.screenshot({ path: `${shots}/problems-${args[0]}.png` });
});
