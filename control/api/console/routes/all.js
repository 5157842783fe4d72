// @ts-check
// All pages, in the order of the navigation.

import * as catalog from "./catalog.js";
import * as cluster from "./cluster.js";

export const routes = [...catalog.routes, ...cluster.routes];
export const finders = [...catalog.finders, ...cluster.finders];
