// The client and the service definition of stock.proto.

import { fileURLToPath } from "node:url";
import grpc from "@grpc/grpc-js";
import { loadSync } from "@grpc/proto-loader";

const path = fileURLToPath(new URL("stock.proto", import.meta.url));
export const { Stock } = grpc.loadPackageDefinition(loadSync(path));
