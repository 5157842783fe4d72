// @ts-check
// The pages of keys, access control, and the cluster.

import { get } from "../lib/api.js";
import { below, keyPage, nameOf } from "../lib/kv.js";
import { link } from "../lib/router.js";

const access = {
  tokens: () => import("../pages/access/tokens.js"),
  policies: () => import("../pages/access/policies.js"),
  roles: () => import("../pages/access/roles.js"),
};

/** @type {import("../lib/router.js").Route[]} */
export const routes = [
  { path: "kv", title: "Keys", nav: { label: "Keys", icon: "keys", key: "k" }, load: () => import("../pages/kv.js") },
  { path: "kv/*key", title: ({ key }) => nameOf(key.replace(/\/edit$/, "")) || "Keys", load: () => import("../pages/kv.js") },
  {
    path: "sessions",
    title: "Sessions and locks",
    nav: { label: "Sessions", icon: "sessions", key: "l" },
    load: () => import("../pages/sessions.js"),
  },
  { path: "sessions/:id", title: "Session", load: () => import("../pages/sessions.js") },
  {
    path: "topology",
    title: "Topology",
    nav: { label: "Topology", icon: "topology", key: "t" },
    load: () => import("../pages/topology/topology.js"),
  },
  {
    path: "balance",
    title: "Balancer laboratory",
    nav: { label: "Balancer", icon: "balance", key: "b" },
    load: () => import("../pages/balance.js"),
  },
  { path: "balance/:service", title: ({ service }) => `Balancer: ${service}`, load: () => import("../pages/balance.js") },
  { path: "events", title: "Events", nav: { label: "Events", icon: "events", key: "e" }, load: () => import("../pages/events.js") },
  { path: "cluster", title: "Cluster", nav: { label: "Cluster", icon: "cluster", key: "c" }, load: () => import("../pages/cluster.js") },
  { path: "acls/tokens", title: "Tokens", nav: { label: "Access control", icon: "access", key: "a" }, load: access.tokens },
  { path: "acls/tokens/:id", title: "Token", load: access.tokens },
  { path: "acls/policies", title: "Policies", load: access.policies },
  { path: "acls/policies/:id", title: "Policy", load: access.policies },
  { path: "acls/roles", title: "Roles", load: access.roles },
  { path: "acls/roles/:id", title: "Role", load: access.roles },
  {
    path: "intentions",
    title: "Intentions",
    nav: { label: "Intentions", icon: "intentions", key: "i" },
    load: () => import("../pages/intentions.js"),
  },
  {
    path: "certificates",
    title: "Certificates",
    nav: { label: "Certificates", icon: "certificates" },
    load: () => import("../pages/certificates.js"),
  },
];

/** @type {import("../shell/palette.js").Finder[]} */
export const finders = [
  async (text) => {
    const keys = /** @type {string[]} */ ((await below("", "keys")).rows);
    return keys
      .filter((key) => key.toLowerCase().includes(text))
      .slice(0, 50)
      .map((key) => ({ kind: "Key", label: key, href: keyPage(key) }));
  },
  async (text) => {
    /** @type {{ ID: string, Name: string, Node: string }[]} */
    const sessions = await get("/v1/session/list?stale");
    const found = sessions.filter(({ ID, Name }) => `${Name} ${ID}`.toLowerCase().includes(text));
    return found.map(({ ID, Name, Node }) => ({ kind: "Session", label: Name || ID, detail: Node, href: link`sessions/${ID}` }));
  },
];
