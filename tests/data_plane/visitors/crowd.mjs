// Visitors who arrive steadily, each from its own address, and never close their connections.
// Arguments: the port of a proxy, and the number of visitors in a round. Prints the failures so far after each of three rounds.

import { once } from "node:events";
import http2 from "node:http2";
import https from "node:https";
import { setTimeout as sleep } from "node:timers/promises";
import tls from "node:tls";

const [port, round] = process.argv.slice(2).map(Number);
const ARRIVAL_MS = 25;
const secureContext = tls.createSecureContext();
const failures = [];

function endsOf(number) {
  const localAddress = `127.1.${Math.floor(number / 250)}.${1 + (number % 250)}`;
  return { host: "127.0.0.1", port, localAddress, servername: "shop.localhost", secureContext, rejectUnauthorized: false };
}

function overHttp2(number) {
  const socket = tls.connect({ ...endsOf(number), ALPNProtocols: ["h2"] });
  const session = http2.connect("https://shop.localhost", { createConnection: () => socket });
  // The requests report it, if there are any.
  session.on("error", () => {});
  return (method, path) => session.request({ ":method": method, ":path": path }, { endStream: method === "GET" });
}

function overHttp1(number) {
  const agent = new https.Agent({ keepAlive: true, maxSockets: 1 });
  return (method, path) => https.request({ ...endsOf(number), agent, method, path, headers: { host: "shop.localhost" } });
}

async function finish(request, stallMs = 0) {
  const signal = AbortSignal.timeout(60_000);
  const [head] = await once(request.end(), "response", { signal });
  const status = head.statusCode ?? head[":status"];
  if (status !== 200) throw new Error(`status ${status}`);

  const body = head.statusCode ? head : request;
  await Promise.all([once(body, "end", { signal }), sleep(stallMs).then(() => body.resume())]);
}

async function orderSlowly(open, number) {
  const request = open("POST", `/orders/${port}-${number}?ms=500`);
  request.on("error", (error) => failures.push(`${number}: ${error}`));
  for (let piece = 0; piece < 5; piece++) {
    request.write(Buffer.alloc(4000));
    await sleep(600);
  }
  await finish(request);
}

// All are cancelled in one write, as after a stall of the network.
async function cancelMany(open) {
  await sleep(1000);
  const requests = Array.from({ length: 40 }, () => open("GET", "/slow").on("error", () => {}));
  await new Promise(setImmediate);
  for (const request of requests) request.close(http2.constants.NGHTTP2_CANCEL);
}

async function visit(number) {
  const open = number % 4 === 1 ? overHttp1(number) : overHttp2(number);
  await finish(open("GET", "/"));
  await Promise.all([1, 2, 3].map((image) => finish(open("GET", `/image/${image}`))));

  if (number % 7 === 0) await finish(open("GET", "/image/4"), 5000);
  if (number % 5 === 0) await Promise.all([orderSlowly(open, number), number % 40 === 0 && cancelMany(open)]);
}

const visits = [];
for (let number = 1; number <= 3 * round; number++) {
  visits.push(visit(number).catch((error) => failures.push(`${number}: ${error}`)));
  await sleep(ARRIVAL_MS);
  if (number === 3 * round) await Promise.all(visits);
  if (number % round === 0) console.log(JSON.stringify(failures));
}
