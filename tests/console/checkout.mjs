// The service `checkout`, whose instances can be made to fail, and a caller that reaches it through a sidecar.

import { once } from "node:events";
import { createServer } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";
import { put } from "./fleet.mjs";
import { harness } from "./node.mjs";

/** Starts and registers an instance. Its `delay` in milliseconds and the share of calls that are `failing` can be changed. */
export async function deploy(number, version, delay) {
  const instance = { delay, failing: 0 };
  let due = 0;
  const server = createServer((_, response) => {
    due = (due % 1) + instance.failing;
    response.statusCode = due >= 1 ? 500 : 200;
    setTimeout(() => response.end(), instance.delay);
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  const Service = { Service: "checkout", ID: `checkout-${number}`, Port: server.address().port, Meta: { version } };
  await put("/v1/catalog/register", { Node: `host-${number}`, Address: "127.0.0.1", Service });
  return instance;
}

/** Keeps calling the service through a sidecar at the client agent. */
export async function callCheckout(perSecond) {
  const own = "--service storefront --port 8080 --check-tcp=false --address 127.0.0.1 --admin 127.0.0.1:0 --threads 1";
  const { upstreams } = await harness(`sidecar --control ${await harness("address agent")} ${own} --upstream checkout=127.0.0.1:0`);
  const call = async () => {
    for (;;) await Promise.all([fetch(`http://${upstreams.checkout}/`).then((response) => response.text()), sleep(200)]);
  };
  for (let callers = 0; callers < perSecond / 5; callers++) sleep((callers * 1000) / perSecond).then(call);
}
