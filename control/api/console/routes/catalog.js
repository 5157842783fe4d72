// @ts-check
// The pages of services and nodes.

import { get } from "../lib/api.js";
import { link } from "../lib/router.js";

/** @type {import("../lib/router.js").Route[]} */
export const routes = [
  {
    path: "overview",
    title: "Overview",
    nav: { label: "Overview", icon: "overview", key: "o" },
    load: () => import("../pages/overview.js"),
  },
  {
    path: "services",
    title: "Services",
    nav: { label: "Services", icon: "services", key: "s" },
    load: () => import("../pages/services.js"),
  },
  {
    path: "services/:name/instances/:node/:id/*tab",
    title: ({ id }) => id,
    load: () => import("../pages/instance/instance.js"),
  },
  { path: "services/:name/*tab", title: ({ name }) => name, load: () => import("../pages/service/service.js") },
  { path: "nodes", title: "Nodes", nav: { label: "Nodes", icon: "nodes", key: "n" }, load: () => import("../pages/nodes.js") },
  { path: "nodes/:name/*tab", title: ({ name }) => name, load: () => import("../pages/node.js") },
];

/** @type {import("../shell/palette.js").Finder[]} */
export const finders = [
  async (text) => {
    const services = Object.keys(await get("/v1/catalog/services?stale"));
    return services
      .filter((name) => name.toLowerCase().includes(text))
      .map((name) => ({ kind: "Service", label: name, href: link`services/${name}` }));
  },
  async (text) => {
    /** @type {{ Node: string, Address: string }[]} */
    const nodes = await get("/v1/catalog/nodes?stale");
    const found = nodes.filter(({ Node, Address }) => Node.toLowerCase().includes(text) || Address.includes(text));
    return found.map(({ Node, Address }) => ({ kind: "Node", label: Node, detail: Address, href: link`nodes/${Node}` }));
  },
];
