// One part of a shop, by the first argument: visitors → edge → frontend → checkout → payment → Redis.
// The file `event` names what happens to it.

import { readFileSync } from "node:fs";
import http from "node:http";
import https from "node:https";
import { connect } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";

const [part, name] = process.argv.slice(2);
const is = (event) => readFileSync("event", "utf8") === event;

/** Resolves with the status, or with 502. */
function get(port, path, signal = AbortSignal.timeout(4000), host = "shop.test") {
  return new Promise((resolve) => {
    const request = http.get({ host: "127.0.0.1", port, path, signal, headers: { host } }, (response) =>
      response.resume().on("close", () => resolve(response.statusCode)),
    );
    request.on("error", () => resolve(502));
  });
}

const pool = [];

/** Resolves with 200, or with 500 after a second. */
function count() {
  const socket = pool.pop() ?? connect(process.env.REDIS_PORT, "127.0.0.1");
  return new Promise((resolve) => {
    const timer = setTimeout(() => socket.destroy() && resolve(500), 1000);
    socket.removeAllListeners("error").on("error", () => resolve(500));
    socket.write("INCR payments\r\n");
    socket.once("data", () => {
      clearTimeout(timer);
      pool.push(socket);
      resolve(200);
    });
  });
}

let requests = 0;
const passOn = async (port, path) => ((await get(port, path)) === 200 ? 200 : 500);
const handlers = {
  frontend(path) {
    if (path === "/search") return sleep(300, 200);
    if (path === "/report") return sleep(is("slow-reports") ? 1200 : 400, 200);
    if (path === "/legacy") return 500;
    if (path === "/poll") return sleep(25_000, 200);
    return ["/cart", "/order"].includes(path) ? passOn(process.env.CHECKOUT_PORT, path) : 404;
  },
  checkout(path) {
    if (path === "/tax") return is("no-tax") ? 500 : 200;
    return is("orders") && path === "/order" ? 500 : passOn(process.env.PAYMENT_PORT, "/pay");
  },
  async payment() {
    requests += 1;
    if (is(name) || name === "broken" || (is("tenth") && requests % 10 === 0)) return 500;
    if (is("key")) return 401;
    if (is("tax") || is("no-tax")) return passOn(process.env.CHECKOUT_PORT, "/tax");
    if (is("late")) return sleep(2000, 500);
    if (is("slow")) await sleep(1200);
    if (is("hang")) await sleep(600_000);
    return count();
  },
};

let legacyCalls = 0;

function visit(port) {
  const tick = requests++;
  if (is("scanner") || is("night")) {
    for (const path of ["/wp-login.php", `/backup-${tick.toString(36)}`]) get(port, path);
    get(port, "/", undefined, tick % 2 ? "192.0.2.1" : "other.test");
  }
  if (is("night")) return;
  if (is("reports") || is("slow-reports")) get(port, "/report", AbortSignal.timeout(tick % 4 ? 1000 : 4000));
  if (is("bot") && tick % 10 === 0 && legacyCalls++ < 5) get(port, "/legacy");

  for (let more = is("rush") ? 4 : 1; more > 0; more--) get(port, tick % 40 === 39 ? "/order" : "/cart");
  if (is("search") && tick % 5 === 0) get(port, "/search", AbortSignal.timeout(tick % 25 ? 150 : 4000));
  if (is("search") && tick % 10 === 0) get(port, "/poll", AbortSignal.timeout(5000));
}

if (part === "visitors") {
  setInterval(visit, 100, name);
} else if (part === "job") {
  for (let call = 0; call < 10; call++) await get(process.env[`${name}_PORT`], "/pay");
} else if (part === "batch") {
  setInterval(get, 20, process.env.PAYMENT_PORT, "/pay");
} else if (part === "vendor") {
  const files = { key: readFileSync("dc1-server-consul-0-key.pem"), cert: readFileSync("dc1-server-consul-0.pem") };
  https.createServer(files, (_, response) => response.end()).listen(process.env.PORT, "127.0.0.1");
} else {
  const server = http.createServer(async (request, response) => response.writeHead(await handlers[part](request.url)).end());
  server.listen(process.env.PORT, "127.0.0.1").keepAliveTimeout = 0;
  setInterval(() => part === "payment" && is("crash") && process.exit(2), 200);
}
