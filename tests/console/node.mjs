// Requests to the node and to the harness, and waiting for a state.

import assert from "node:assert/strict";
import { once } from "node:events";

/** The address of the node, and further arguments. */
export const [node, ...args] = process.argv.slice(2);

/** The longest wait for a state; a state that is reached ends it at once. */
export const LIMIT = 40_000;

/** Sends a request to the node, or to a whole URL, and returns the decoded answer. */
export async function api(method, path, body, headers = {}) {
  const response = await fetch(new URL(path, node), { method, headers, body: body === undefined ? undefined : JSON.stringify(body) });
  const text = await response.text();
  assert.ok(response.ok, `${method} ${path}: ${response.status} ${text}`);
  return text ? JSON.parse(text) : null;
}

/** Polls until `look` returns something true, and returns it. */
export async function until(what, look) {
  const end = Date.now() + LIMIT;
  for (;;) {
    const found = await look();
    if (found) return found;
    assert.ok(Date.now() < end, `not reached: ${what}`);
    await new Promise((done) => setTimeout(done, 20));
  }
}

/** Gives the harness of a cluster an order, and returns its answer. */
export async function harness(order) {
  console.log(order);
  const [line] = await once(process.stdin.ref(), "data");
  process.stdin.unref();
  return JSON.parse(line);
}

/** Prints a figure with its limit; the script fails at its end if the figure is above it. */
export function figure(what, value, limit, unit) {
  console.log(`# ${what}: ${Number(value.toFixed(1))} ${unit} (at most ${limit})`);
  if (!(value <= limit)) process.exitCode = 1;
}
