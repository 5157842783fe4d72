// An application without shutdown code. Each request waits as long as it asks, and then calls `users` and, by gRPC, `greeter`.

import { createServer } from "node:http";
import { connect } from "node:http2";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";

const greet = () =>
  new Promise((resolve, reject) => {
    const session = connect("http://127.0.0.1:9105").on("error", reject);
    const call = session.request({ ":method": "POST", ":path": "/Greeter/Greet", "content-type": "application/grpc", te: "trailers" });
    call.on("response", (headers) => (headers["grpc-status"] === "0" ? resolve() : reject(new Error(JSON.stringify(headers)))));
    call.on("error", reject).on("close", () => session.close()).resume().end(Buffer.alloc(5));
  });

createServer(async (request, response) => {
  try {
    if (request.method !== "POST") return response.end("well");
    const [own, further] = (await text(request)).split(" ");
    await sleep(Number(own));
    const users = await fetch("http://127.0.0.1:9104/", { method: "POST", body: further });
    const answer = await users.text();
    await greet();
    response.writeHead(users.status).end(answer);
  } catch (error) {
    response.writeHead(500).end(`${error} ${error.cause}`);
  }
}).listen(8081, "127.0.0.1");
