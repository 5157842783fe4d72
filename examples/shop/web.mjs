// The front end. A POST orders the item in its body, and a GET counts the orders.

import { createServer } from "node:http";
import { text } from "node:stream/consumers";
import { promisify } from "node:util";
import grpc from "@grpc/grpc-js";
import { Stock } from "./stock_api.mjs";

const { PORT, API_URL, STOCK_ADDR } = process.env;
const stock = new Stock(STOCK_ADDR, grpc.credentials.createInsecure());
const price = promisify(stock.price.bind(stock));

async function order(item) {
  const { cents } = await price({ name: item });
  return fetch(`${API_URL}/orders`, { method: "POST", body: JSON.stringify({ item, cents }) });
}

createServer(async (request, response) => {
  try {
    const result = request.method === "POST" ? await order(await text(request)) : await fetch(`${API_URL}/orders`);
    const body = await result.text();
    response.writeHead(result.status).end(body);
  } catch (error) {
    response.writeHead(error.code === grpc.status.NOT_FOUND ? 404 : 502).end(`${error.message}\n`);
  }
}).listen(PORT, "127.0.0.1");
