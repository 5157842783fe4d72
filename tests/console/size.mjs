// The size of all files of the console, as the node sends them.

import assert from "node:assert/strict";
import { readdirSync } from "node:fs";
import { figure, node } from "./node.mjs";

const files = readdirSync(new URL("../../control/api/console", import.meta.url), { recursive: true }).filter((name) => /\.(m?js|css|svg|html)$/.test(name));
let sent = 0;
for (const name of files) {
  const response = await fetch(`${node}/ui/assets/any/${name}`, { headers: { "Accept-Encoding": "gzip" } });
  assert.equal(response.status, 200, name);
  await response.arrayBuffer();
  sent += Number(response.headers.get("Content-Length"));
}
figure(`${files.length} files, compressed`, sent / 1000, 200, "KB");
