// Calls the service `greeter` by `@grpc/grpc-js-xds` for each line of input, with the line as the header `x-user`, and prints
// the answers.
//
// Usage: node grpc_xds.mjs <folder of node_modules>

import { createRequire } from "node:module";
import { createInterface } from "node:readline";

const load = createRequire(`${process.argv[2]}/`);
const grpc = load("@grpc/grpc-js");
load("@grpc/grpc-js-xds").register();

const client = new grpc.Client("xds:///greeter", grpc.credentials.createInsecure());
// The answer is a google.protobuf.StringValue: a tag, the length, and the text.
const read = (message) => message.subarray(2).toString();

for await (const user of createInterface({ input: process.stdin })) {
  const metadata = new grpc.Metadata();
  metadata.set("x-user", user);
  const answer = await new Promise((resolve) => {
    const done = (error, name) => resolve(error ? JSON.stringify(error.message) : name);
    client.makeUnaryRequest("/demo.Greeter/Hello", Buffer.from, read, "", metadata, { deadline: Date.now() + 30_000 }, done);
  });
  console.log(answer);
}
client.close();
