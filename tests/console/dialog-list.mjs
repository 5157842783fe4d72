// The dialogs that write, by their names. `dialogs.mjs` fails for one that is missing here.
//
// `prepare` gets a fresh name, creates the subject, and returns:
//   path, open   the page, and the steps up to the last button
//   meddle       the change of another client
//   noticed      waits until the page behind the dialog has followed that change
//   shows        the text that the conflict has for it
//   read         the state that must survive the first attempt
//   written      checks that state after the second attempt; or `refuses`, the reason why there is none
// `unconditional` says why the request has no condition, and `needs` what another datacenter cannot offer.

import assert from "node:assert/strict";
import { args, harness, node, until } from "./node.mjs";

const [token, , datacenter] = args;

/** Sends a request to the datacenter of the page. What does not exist is `null`. */
async function api(method, path, body) {
  const target = `${node}/v1/${path}${path.includes("?") ? "&" : "?"}dc=${datacenter}`;
  const response = await fetch(target, { method, headers: { "X-Consul-Token": token }, body: typeof body === "object" ? JSON.stringify(body) : body });
  const text = await response.text();
  if (method === "GET" && (response.status === 404 || text.includes("ACL not found"))) return null;
  assert.ok(response.ok, `${method} ${path}: ${response.status} ${text}`);
  return text ? JSON.parse(text) : null;
}
const get = (path) => api("GET", path);
const put = (path, body) => api("PUT", path, body);
const press = (within, name) => within.getByRole("button", { name, exact: true }).first().click();
const isGone = (found) => assert.equal(found, null);

const values = async (prefix) => Object.fromEntries(((await get(`kv/${prefix}?recurse`)) ?? []).map(({ Key, Value }) => [Key.slice(prefix.length), atob(Value ?? "")]));
const are = (expected) => (found) => assert.deepEqual(found, expected);

/** A key with these versions, on its page. */
async function key(name, ...versions) {
  for (const value of versions) await put(`kv/${name}`, value);
  return { path: `kv/${name}/edit`, meddle: () => put(`kv/${name}`, "theirs"), read: () => values(name), shows: /theirs/ };
}

async function history(name, ...versions) {
  const read = async () => (await get(`history/kv/${name}`)).map(({ Size }) => Size);
  return { ...(await key(name, ...versions)), read, shows: /Added: Version \d+/ };
}

async function directory(name) {
  for (const leaf of ["a", "b"]) await put(`kv/${name}/${leaf}`, "old");
  return { path: `kv/${name}/`, meddle: () => put(`kv/${name}/b`, "theirs"), read: () => values(`${name}/`), shows: /Added: \S+\/b/ };
}

async function policy(Name) {
  const Rules = 'key_prefix "" { policy = "read" }\n\nnode_prefix "" { policy = "read" }\n';
  const { ID } = await put("acl/policy", { Name, Rules });
  const meddle = () => put(`acl/policy/${ID}`, { Name, Rules: `${Rules}key "secret" { policy = "deny" }\n` });
  return { path: `acls/policies/${ID}`, Rules, meddle, read: () => get(`acl/policy/${ID}`), shows: /Added: key "secret"/ };
}

/** A role or a token, to which the other client adds a service. */
async function holder(kind, name) {
  const fields = { Description: name, ...(kind === "role" && { Name: name }) };
  const made = await put(`acl/${kind}`, fields);
  const id = made.ID ?? made.AccessorID;
  const meddle = () => put(`acl/${kind}/${id}`, { ...fields, ServiceIdentities: [{ ServiceName: "theirs" }] });
  return { path: `acls/${kind}s/${id}`, meddle, read: () => get(`acl/${kind}/${id}`), shows: /Added: Service theirs/ };
}

const editHolder = (kind) => async (name, { page, form }) => ({
  ...(await holder(kind, name)),
  async open() {
    await press(page, "Edit");
    await form.getByLabel("May register and find").fill("mine");
  },
  written: ({ ServiceIdentities }) => assert.deepEqual(ServiceIdentities.map(({ ServiceName }) => ServiceName).sort(), ["mine", "theirs"]),
});

const RULES = [{ Action: "allow", HTTP: { PathPrefix: "/theirs" } }];

/** An intention, to which the other client gives rules. */
async function intention(name, before) {
  const path = `connect/intentions/exact?source=web&destination=${name}`;
  await put("config", { Kind: "service-defaults", Name: name, Protocol: "http" });
  if (before) await put(path, before);
  return { path: `intentions?q=${name}`, meddle: () => put(path, { Permissions: RULES }), read: () => get(path), shows: /begins with \/theirs: allow/ };
}

const register = (name, ID = name, version = "1") => put("catalog/register", { Node: name, Address: "127.0.0.1", Service: { ID, Service: name, Port: 1, Meta: { version } } });

/** An instance, which the other client puts into maintenance. */
async function instance(name) {
  await register(name);
  const read = async () => {
    const [entry] = await get(`health/service/${name}`);
    const decision = (await get("decisions")).find(({ ServiceID }) => ServiceID === name);
    return { weight: entry?.Service.Weights.Passing, reason: decision?.Maintenance ?? null };
  };
  const maintain = (reason) => put(`decisions/maintenance/${name}?instance=${name}&reason=${reason}`);
  const weigh = (weight) => put(`decisions/weight/${name}?instance=${name}&passing=${weight}`);
  return { path: `services/${name}/instances/${name}/${name}`, read, maintain, weigh, meddle: () => maintain("theirs"), shows: /"Maintenance": "theirs"/ };
}

async function resolver(Name, page) {
  const entry = { Kind: "service-resolver", Name, Subsets: { a: { Filter: "Service.ID == a" } }, ConnectTimeout: "1s" };
  await put("config", entry);
  return {
    path: `services/${Name}/routing`,
    edit: () => press(page.locator(".card").filter({ hasText: "3. Instances" }), "Edit"),
    meddle: () => put("config", { ...entry, ConnectTimeout: "7s" }),
    read: () => get(`config/service-resolver/${Name}`),
    shows: /Added: +"ConnectTimeout": "7s"/,
  };
}

async function release(name) {
  await register(name);
  await register(name, "new", "2");
  const read = async () => (await get(`release/${name}`)).map(({ Plan, Current }) => ({ Plan, State: Current.State }))[0] ?? null;
  return { path: `services/${name}`, read };
}

const servers = async () => (await get("operator/raft/configuration")).Servers.map(({ Node, ID, Leader }) => ({ Node, ID, Leader }));

/** The servers, among which the other client moves the lead. */
async function cluster(page, button) {
  const [target, next] = (await servers()).filter(({ Leader }) => !Leader);
  const meddle = async () => {
    await api("POST", `operator/raft/transfer-leader?id=${next.ID}`);
    await until("the new leader", async () => (await get("operator/autopilot/state")).Leader === next.ID);
  };
  const open = () => press(page.getByRole("row", { name: target.Node }), button);
  return { path: "cluster", open, meddle, read: servers, shows: new RegExp(`Added: ${next.Node}: leader`) };
}

/** These only create something with an id of its own, or only read. */
export const REPLACE_NOTHING = ["event-fire", "token-create", "snapshot-save", "keys-export"];

export const DIALOGS = {
  "key-edit": {
    prepare: async (name, { page, form }) => ({
      ...(await key(name, "1\n2\n3")),
      async open() {
        await press(page, "Edit");
        await form.getByRole("textbox", { name: "Value" }).fill("mine\n2\n3");
        await press(form, "Compare and save");
      },
      meddle: () => put(`kv/${name}`, "1\n2\ntheirs"),
      written: are({ "": "mine\n2\ntheirs" }),
    }),
  },
  "key-copy": {
    unconditional: "it replaces no key",
    prepare: async (name, { page, form }) => ({
      ...(await key(name, "old")),
      async open() {
        await press(page, "Copy");
        await form.getByLabel("New key").fill(`${name}-copy`);
      },
      written: are({ "": "theirs", "-copy": "theirs" }),
    }),
  },
  "key-delete": {
    prepare: async (name, { page }) => ({
      ...(await key(name, "old")),
      open: () => press(page, "Delete"),
      noticed: () => page.locator("pre.value", { hasText: "theirs" }).waitFor(),
      written: are({}),
    }),
  },
  "directory-delete": {
    prepare: async (name, { page }) => ({ ...(await directory(name)), open: () => press(page, "Delete"), written: are({}) }),
  },
  "directory-purge": {
    async prepare(name, { page }) {
      const subject = await directory(name);
      await api("DELETE", `kv/${name}/a`);
      const read = async () => (await get(`history/kv/${name}/b`)).length;
      return { ...subject, open: () => press(page, "Purge"), read, written: are(1) };
    },
  },
  "keys-import": {
    prepare: async (name, { page, form }) => ({
      ...(await directory(name)),
      async open() {
        await press(page, "Import");
        const buffer = Buffer.from(JSON.stringify(["b", "c"].map((leaf) => ({ key: `elsewhere/${leaf}`, value: btoa("mine") }))));
        await form.getByLabel("File").setInputFiles({ name: "keys.json", mimeType: "application/json", buffer });
        await form.getByText("1 key new, 1 key replaced").waitFor();
      },
      written: are({ a: "old", b: "mine", c: "mine" }),
    }),
  },
  "keys-restore": {
    unconditional: "it replaces no key",
    async prepare(name, { page }) {
      const subject = await directory(name);
      await api("DELETE", `kv/${name}/?recurse`);
      return { ...subject, open: () => press(page, "Restore"), shows: /Removed: +"\S+\/b"/, written: are({ a: "old", b: "theirs" }) };
    },
  },
  "history-purge": {
    unconditional: "it names the versions",
    prepare: async (name, { page }) => ({ ...(await history(name, "1", "22")), open: () => press(page, "Purge"), written: are([6]) }),
  },
  "version-erase": {
    unconditional: "it names the version",
    prepare: async (name, { page }) => ({ ...(await history(name, "1", "22")), open: () => press(page, "Erase"), written: are([6, 2]) }),
  },
  "creation-undo": {
    prepare: async (name, { page }) => ({ ...(await history(name, "1")), open: () => press(page, "Undo"), refuses: "It has several versions now." }),
  },
  "roll-back": {
    prepare: async (name, { page }) => ({ ...(await history(name, "1", "22")), open: () => press(page, "Roll back"), written: are([1, 6, 2, 1]) }),
  },
  "session-destroy": {
    async prepare(Name, { page }) {
      await register(Name);
      const { ID } = await put("session/create", { Name, Node: Name, Behavior: "delete", NodeChecks: [], Checks: [] });
      const meddle = () => put(`kv/${Name}/theirs?acquire=${ID}`, "1");
      return { path: `sessions/${ID}`, open: () => press(page, "Destroy"), meddle, read: () => values(Name), shows: /\/theirs/, written: are({}) };
    },
  },
  "policy-write": {
    async prepare(name, { page, form }) {
      const subject = await policy(name);
      const open = async () => {
        await form.getByLabel("Rules").fill(subject.Rules.replace("read", "write"));
        await press(page, "Compare and save");
      };
      const noticed = () => form.getByText("Another client has changed this policy").waitFor();
      return { ...subject, open, noticed, written: ({ Rules }) => assert.match(Rules, /"write".*"secret" \{ policy = "deny"/s) };
    },
  },
  "policy-delete": {
    prepare: async (name, { page }) => ({ ...(await policy(name)), open: () => press(page, "Delete"), written: isGone }),
  },
  "role-write": { prepare: editHolder("role") },
  "role-delete": {
    prepare: async (name, { page }) => ({ ...(await holder("role", name)), open: () => press(page, "Delete"), written: isGone }),
  },
  "token-edit": { prepare: editHolder("token") },
  "token-delete": {
    prepare: async (name, { page }) => ({ ...(await holder("token", name)), open: () => press(page, "Delete"), written: isGone }),
  },
  "intention-create": {
    prepare: async (name, { page, form }) => ({
      ...(await intention(name)),
      async open() {
        await press(page, "New intention");
        await form.getByLabel("Caller", { exact: true }).fill("web");
        await form.getByLabel("Service", { exact: true }).fill(name);
      },
      written: ({ Permissions }) => assert.deepEqual(Permissions, RULES),
    }),
  },
  "intention-decide": {
    prepare: async (name, { page }) => ({
      ...(await intention(name, { Action: "deny" })),
      open: () => press(page, "Allow"),
      noticed: () => page.locator("main button", { hasText: "Deny" }).waitFor(),
      written: ({ Permissions }) => assert.deepEqual(Permissions, RULES),
    }),
  },
  "intention-delete": {
    prepare: async (name, { page }) => ({ ...(await intention(name, { Action: "deny" })), open: () => press(page, "Delete"), written: isGone }),
  },
  "maintenance-start": {
    prepare: async (name, { page }) => ({
      ...(await instance(name)),
      open: () => press(page, "Maintenance"),
      noticed: () => page.locator("main button", { hasText: "End maintenance" }).waitFor(),
      written: are({ weight: 1, reason: "theirs" }),
    }),
  },
  "maintenance-end": {
    async prepare(name, { page }) {
      const subject = await instance(name);
      await subject.maintain("old");
      return { ...subject, open: () => press(page, "End maintenance"), written: are({ weight: 1, reason: null }) };
    },
  },
  "instance-drain": {
    prepare: async (name, { page, form }) => ({
      ...(await instance(name)),
      async open() {
        await press(page, "Drain");
        await form.getByLabel("Time for calls in flight").fill("0");
      },
      written: are({ weight: undefined, reason: "theirs" }),
    }),
  },
  "instance-deregister": {
    prepare: async (name, { page }) => ({ ...(await instance(name)), open: () => press(page, "Deregister"), written: are({ weight: undefined, reason: "theirs" }) }),
  },
  "weight-set": {
    async prepare(name, { page, form }) {
      const subject = await instance(name);
      const open = async () => {
        await press(page, "Weight");
        await form.getByLabel("Weight").fill("3");
      };
      return { ...subject, open, meddle: () => subject.weigh(7), shows: /"Passing": 7/, written: are({ weight: 3, reason: null }) };
    },
  },
  "weight-reset": {
    async prepare(name, { page }) {
      const subject = await instance(name);
      await subject.weigh(3);
      return { ...subject, open: () => press(page, "Reset weight"), meddle: () => subject.weigh(7), shows: /"Passing": 7/, written: are({ weight: 1, reason: null }) };
    },
  },
  "node-remove": {
    async prepare(name, { page }) {
      await register(name);
      const read = () => get(`catalog/node/${name}`);
      return { path: `nodes/${name}`, open: () => press(page, "Remove"), meddle: () => register(name, "theirs"), read, shows: /Added: Instance theirs/, written: isGone };
    },
  },
  "rule-edit": {
    async prepare(name, { page, form }) {
      const subject = await resolver(name, page);
      const open = async () => {
        await subject.edit();
        await form.getByLabel("Instances where").fill("Service.ID == mine");
      };
      return { ...subject, open, written: ({ Subsets, ConnectTimeout }) => assert.deepEqual([Subsets.a.Filter, ConnectTimeout], ["Service.ID == mine", "7s"]) };
    },
  },
  "rule-remove": {
    async prepare(name, { page }) {
      const subject = await resolver(name, page);
      const open = async () => {
        await subject.edit();
        await press(page, "Remove the rule");
      };
      return { ...subject, open, written: isGone };
    },
  },
  "release-start": {
    needs: "the primary",
    prepare: async (name, { page }) => ({
      ...(await release(name)),
      open: () => press(page, "Start a release"),
      meddle: () => put(`release/${name}?prepare`, { Version: "2", Steps: [7, 70], StepTime: "1h", MaxSlowdown: 9, Hold: true }),
      shows: /"State": "prepared"/,
      written: ({ State, Plan }) => assert.deepEqual([State, Plan.Steps, Plan.StepTime, Plan.MaxSlowdown, Plan.Hold], ["running", [7, 70], "1h0m0s", 9, true]),
    }),
  },
  "release-steer": {
    needs: "the primary",
    async prepare(name, { page }) {
      const subject = await release(name);
      await put(`release/${name}`, { Version: "2", StepTime: "1h" });
      const meddle = () => put(`release/${name}?abort`);
      return { ...subject, open: () => press(page, "Promote"), meddle, shows: /"State": "aborted"/, written: ({ State }) => assert.equal(State, "promoted") };
    },
  },
  "server-lead": { needs: "three servers", unconditional: "it loses nothing", prepare: (_, { page }) => cluster(page, "Make leader") },
  "server-remove": { needs: "three servers", unconditional: "it names the id of the server", prepare: (_, { page }) => cluster(page, "Remove") },
  "member-remove": {
    needs: "a member that can fail",
    unconditional: "gossip has no index",
    async prepare(_, { page }) {
      const read = async () => (await get("agent/members")).find(({ Name }) => Name === "spare").Status;
      await harness("kill spare");
      const meddle = async () => {
        await harness("start spare");
        await page.locator("tr", { hasText: /spare.*Alive/ }).waitFor();
        await until("its return", async () => (await read()) === 1);
      };
      const open = () => press(page.getByRole("row", { name: /spare Failed/ }), "Remove");
      return { path: "cluster?tab=members", open, meddle, read, shows: /Added: Alive/, refuses: "Only a failed member can be removed" };
    },
  },
};
