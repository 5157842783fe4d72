// The gRPC service: knows the price of each item.

import grpc from "@grpc/grpc-js";
import { Stock } from "./stock_api.mjs";

const PRICES = new Map([["book", 1200], ["pen", 150]]);

function price({ request }, respond) {
  const cents = PRICES.get(request.name);
  if (cents) respond(null, { cents });
  else respond({ code: grpc.status.NOT_FOUND, details: `no such item: ${request.name}` });
}

const server = new grpc.Server();
server.addService(Stock.service, { price });
server.bindAsync(`127.0.0.1:${process.env.PORT}`, grpc.ServerCredentials.createInsecure(), (error) => {
  if (error) throw error;
});
