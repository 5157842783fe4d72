// What fills a cluster: many instances, checks that flap, and a shop whose services call each other through sidecars.

import { once } from "node:events";
import { createServer } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";
import { api, args, harness, until } from "./node.mjs";

const root = { "X-Consul-Token": args[0] };
const SERVICES = 300;
const HOSTS = 97;
const TEAMS = ["billing", "catalog", "identity", "mail", "reports", "shipping"];

/** Writes, and again if an election came between. */
export const put = (path, body) => until(`a write to ${path}`, () => api("PUT", path, body, root).catch((error) => console.error(error.message)));

/** The service, node and ID of an instance. */
export function instance(number) {
  const Service = `${TEAMS[number % TEAMS.length]}-${number % SERVICES}`;
  return { Service, Node: `host-${number % HOSTS}`, ID: `${Service}-${Math.floor(number / SERVICES)}` };
}

function check(number, Status, Output = Status === "passing" ? "200 OK" : "503 Service Unavailable") {
  const { Node, ID } = instance(number);
  return { Check: { Verb: "set", Check: { Node, CheckID: `http:${ID}`, Name: "GET /health", ServiceID: ID, Status, Output } } };
}

/** Sets the check of an instance. */
export const setCheck = (number, status, output) => api("PUT", "/v1/txn", [check(number, status, output)], root);

/** Registers instances of 300 services, each with a check. Nothing calls or probes their addresses. */
export async function populate(instances, first = 0) {
  const operations = Array.from({ length: HOSTS }, (_, at) => ({ Node: { Verb: "set", Node: { Node: `host-${at}`, Address: `192.0.2.${at + 1}` } } }));
  await transact(operations);
  for (let number = first; number < instances; number++) {
    const { Node, ...names } = instance(number);
    const Service = { ...names, Port: 20_000 + number, Tags: [`v${1 + (number % 2)}`], Meta: { team: TEAMS[number % TEAMS.length] } };
    operations.push({ Service: { Verb: "set", Node, Service } }, check(number, "passing"));
  }
  await Promise.all(Array.from({ length: 4 }, () => transact(operations)));
}

/** Takes operations from a list and writes them, with signs of life for the harness. */
async function transact(operations) {
  while (operations.length) {
    await put("/v1/txn", operations.splice(0, 64));
    console.log(`${operations.length} operations left`);
  }
}

/** Flips the checks of the first instances in turn. Returns a function that ends it and tells the changes a second that were written. */
export function flap(perSecond, instances) {
  const begun = performance.now();
  let [sent, written, open] = [0, 0, 0];
  const timer = setInterval(async () => {
    // One change a request, unless the machine falls behind.
    const length = Math.min(64, Math.ceil(((performance.now() - begun) / 1000) * perSecond) - sent);
    if (!length || open === 4) return;
    const changes = Array.from({ length }, () => sent++).map((turn) => check(turn % instances, Math.floor(turn / instances) % 2 ? "passing" : "critical"));
    open++;
    // Scripts kill servers, so a write may fail.
    await api("PUT", "/v1/txn", changes, root).then(() => (written += length), (error) => console.error(`flap: ${error.message}`));
    open--;
  }, 10);
  return () => {
    clearInterval(timer);
    return written / ((performance.now() - begun) / 1000);
  };
}

/** Starts a server that answers after some milliseconds, and returns its port. */
async function backend(delay, status = 200) {
  const server = createServer((_, response) => setTimeout(() => response.writeHead(status).end(), delay));
  await once(server.listen(0, "127.0.0.1"), "listening");
  return server.address().port;
}

/** Each caller, the node of its sidecar, and the services that it calls with the pause between two calls. */
const CALLS = [
  ["storefront", "agent", { checkout: 200, search: 100, stock: 400 }],
  ["checkout", "n2", { payments: 100, stock: 200 }],
  ["payments", "n3", { ledger: 400 }],
];

/** Starts the shop. `stock-2` answers every call with an error; `ledger` has no instance. */
export async function shop() {
  for (const [Service, ID, Port] of [["search", "search-1", await backend(30)], ["stock", "stock-1", await backend(2)], ["stock", "stock-2", await backend(0, 503)]]) {
    await put("/v1/catalog/register", { Node: "shop", Address: "127.0.0.1", Service: { Service, ID, Port } });
  }
  for (const [caller, at, services] of CALLS.toReversed()) {
    const own = `--service ${caller} --id ${caller}-1 --port ${await backend(8)} --address 127.0.0.1 --node shop --admin 127.0.0.1:0 --threads 1`;
    // The default policy avoids a failing instance before it is ejected.
    const ports = Object.keys(services).map((service) => `--upstream ${service}=127.0.0.1:0,policy=round-robin`);
    const { upstreams } = await harness(`sidecar --control ${await harness(`address ${at}`)} ${own} ${ports.join(" ")}`);
    for (const [service, pause] of Object.entries(services)) call(upstreams[service], pause);
  }
}

async function call(address, pause) {
  for (;;) await Promise.all([fetch(`http://${address}/`).then((response) => response.text()), sleep(pause)]);
}

/** The name of the leader. */
export async function leader() {
  return (await api("GET", "/v1/operator/raft/configuration?stale")).Servers.find(({ Leader }) => Leader)?.Node;
}
