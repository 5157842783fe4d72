// @ts-check
// Live data. One request of the tab waits for hints which topics have changed; then what is on screen and concerns
// them is fetched again, and nothing else.

import { isFiltered, read, Refused, remote, send, token } from "./api.js";
import { signal, useEffect, useMemo } from "./ui.js";
import { hasUnsaved } from "./unsaved.js";

/** @typedef {string[]} Topic for example `["service", "web"]`; without a name, all of its kind */

/** The server sends a sign of life each second; after this time without one it is away, in milliseconds. */
const SILENCE_MAX = 1900;
/** The same for another datacenter, whose signs of life cross a link. */
const REMOTE_SILENCE_MAX = 5000;
/** A leader that the server has not heard for this time counts as lost, before the server says so, in milliseconds. */
const CONTACT_MAX = 800;
/** A timer that is later than this shows that the page itself was busy, in milliseconds. */
const BUSY = 200;
/** The least time between two fetches that hints cause, in milliseconds. */
const PACE = 250;
/** The time between attempts to connect again, in milliseconds. */
const RETRY = 500;
const RETRY_REFUSED = 5000;

/**
 * @typedef {object} Connection
 * @property {"connecting" | "live" | "away" | "refused" | "paused"} state `refused`: the server answers, but does not accept the token
 * @property {number} since when the state began, or the leader was lost or found
 * @property {boolean} leader whether the server knows a leader
 */

/** @type {import("@preact/signals").Signal<Connection>} */
export const connection = signal({ state: "connecting", since: Date.now(), leader: true });

/** Whether updates are held back, so that the page does not move. */
export const paused = signal(false);

/**
 * @param {Connection["state"]} state
 * @param {boolean} [leader]
 */
function become(state, leader = connection.peek().leader) {
  const now = connection.peek();
  if (now.state !== state || now.leader !== leader) {
    connection.value = { state, leader, since: Date.now() };
  }
}

/**
 * What a component on screen reads.
 * @template [T=any]
 * @typedef {object} Data
 * @property {T | undefined} value the decoded answer; the last one while the server is away
 * @property {Error | null} error why the last read failed; a `Refused` with status 404 when it does not exist
 * @property {number} at when the value was read
 * @property {boolean} filtered whether rows were left out because the token may not read them
 * @property {number} index the index of the value, for a blocking query or compare-and-set
 */

/** Whether a read may succeed later as it is: the server or the leader is away. @param {unknown} error */
export function isTransient(error) {
  return !(error instanceof Refused) || error.status > 501 || (error.status === 500 && /leader|Remote DC|link failed/i.test(error.message));
}

class Resource {
  /**
   * @param {string} path
   * @param {Topic[]} topics
   */
  constructor(path, topics) {
    this.path = path;
    this.topics = topics;
    this.users = 0;
    this.text = "";
    this.took = 0;
    /** @type {import("@preact/signals").Signal<Data>} */
    this.data = signal({ value: undefined, error: null, at: 0, filtered: false, index: 0 });
    /** @type {AbortController | null} */
    this.running = null;
    this.again = false;
  }

  async fetch() {
    if (this.running) {
      this.again = true;
      return;
    }
    const abort = new AbortController();
    this.running = abort;
    const started = performance.now();
    try {
      const answer = await read(this.path, abort.signal);
      const before = this.data.peek();
      // Equal text needs no new objects, and so no new elements.
      const value = answer.text === this.text && !before.error ? before.value : JSON.parse(answer.text);
      this.text = answer.text;
      const filtered = isFiltered(answer);
      if (value !== before.value || before.error || !before.at || filtered !== before.filtered) {
        this.data.value = { value, error: null, at: Date.now(), filtered, index: answer.index };
      }
    } catch (error) {
      if (abort.signal.aborted) return;
      const before = this.data.peek();
      const gone = !isTransient(error);
      // A token that expires must not take an open editor off the page.
      const isEdited = error instanceof Refused && error.status === 403 && hasUnsaved();
      this.data.value = { ...before, value: gone && !isEdited ? undefined : before.value, error: /** @type {Error} */ (error) };
      if (!gone) schedule(this);
    } finally {
      this.took = performance.now() - started;
      if (this.running === abort) this.running = null;
      if (this.again && this.users > 0) {
        this.again = false;
        schedule(this);
      }
    }
  }

  stop() {
    this.running?.abort();
    this.running = null;
    this.again = false;
    waiting.delete(this);
  }
}

/** @type {Map<string, Resource>} */
const onScreen = new Map();
/** What left the screen last, so that the way back shows it at once. It is read again then. @type {Map<string, Resource>} */
const recent = new Map();
const RECENT_MAX = 12;
/** @type {Set<Resource>} resources to fetch again, oldest first */
const waiting = new Set();
let pump = 0;

/** @param {Resource} resource */
function schedule(resource) {
  waiting.add(resource);
  if (!pump) pump = setTimeout(next, 0);
}

function next() {
  pump = 0;
  if (connection.peek().state === "away" || paused.peek()) return;
  const [resource] = waiting;
  if (!resource) return;
  waiting.delete(resource);
  resource.fetch();
  // A slow read leaves the browser and the server time for other things.
  pump = setTimeout(next, Math.max(PACE, resource.took * 2));
}

/**
 * Whether a hint concerns what a resource reads. Names of keys match by prefix, in both directions.
 * @param {Topic} hint
 * @param {Topic} topic
 */
export function concerns([kind, name], [wantedKind, wanted]) {
  if (kind === "all" || wantedKind === "all") return true;
  if (kind !== wantedKind) return false;
  if (!name || !wanted || name === wanted) return true;
  return kind === "kv" && (name.startsWith(wanted) || wanted.startsWith(name));
}

/** @type {Set<(topics: Topic[]) => void>} */
const listeners = new Set();

/** @param {Topic[]} topics */
function changed(topics) {
  listeners.forEach((listener) => listener(topics));
  for (const resource of onScreen.values()) {
    if (resource.users > 0 && resource.topics.some((topic) => topics.some((hint) => concerns(hint, topic)))) schedule(resource);
  }
}

/** Fetches everything on screen again, for example after an action. */
export function refresh() {
  changed([["all"]]);
}

/**
 * Calls a function with each hint, for data that `useData` does not fit.
 * @param {(topics: Topic[]) => void} listener
 * @returns {() => void} stops it
 */
export function onChange(listener) {
  listeners.add(listener);
  return () => void listeners.delete(listener);
}

/**
 * Reads a path, and reads it again when one of the topics changes, as long as the component is on screen.
 * @param {string | null} path `null` reads nothing
 * @param {Topic[]} topics
 * @param {number} [every] for data that also changes without a hint: the milliseconds after which it is read again
 * @returns {Data}
 */
export function useData(path, topics, every) {
  const resource = useMemo(() => {
    if (path === null) return null;
    // Components that appear together share it, too.
    const resource = onScreen.get(path) ?? recent.get(path) ?? new Resource(path, topics);
    onScreen.set(path, resource);
    return resource;
  }, [path]);
  useEffect(() => {
    if (!resource) return;
    if (resource.users++ === 0) {
      onScreen.set(resource.path, resource);
      recent.delete(resource.path);
      resource.fetch();
    }
    const timer = every && setInterval(() => document.hidden || schedule(resource), every);
    return () => {
      clearInterval(timer);
      if (--resource.users > 0) return;
      if (onScreen.get(resource.path) === resource) onScreen.delete(resource.path);
      resource.stop();
      recent.set(resource.path, resource);
      if (recent.size > RECENT_MAX) recent.delete([...recent.keys()][0]);
    };
  }, [resource]);
  return resource ? resource.data.value : NOTHING;
}

/** @type {Data} */
export const NOTHING = { value: undefined, error: null, at: 0, filtered: false, index: 0 };

// The hints.

let index = 0;
/** @type {AbortController | null} */
let listening = null;
let silence = 0;

/**
 * @typedef {object} Hint
 * @property {number} Index
 * @property {Topic[]} [Topics]
 * @property {boolean} [KnownLeader]
 * @property {number} [LastContact]
 */

/** @param {Hint} hint */
function heard(hint) {
  const back = connection.peek().state !== "live";
  become("live", hint.KnownLeader !== false && (hint.LastContact ?? 0) < CONTACT_MAX);
  if (hint.Index < index) changed([["all"]]);
  else if (hint.Topics?.length) changed(hint.Topics);
  index = hint.Index;
  if (back && waiting.size && !pump) pump = setTimeout(next, 0);
  expect();
}

/** Expects a sign of life within the limit. */
function expect(limit = remote.peek() ? REMOTE_SILENCE_MAX : SILENCE_MAX) {
  clearTimeout(silence);
  const due = performance.now() + limit;
  silence = setTimeout(() => {
    // A busy page gets its timer late, and the signs of life after it.
    if (performance.now() - due > BUSY) return expect(BUSY);
    become("away");
    listening?.abort();
  }, limit);
}

/** @param {AbortSignal} stop */
async function listen(stop) {
  expect();
  // A client agent or another datacenter answers with one object, and then again.
  const path = index ? `/v1/changes/topics?index=${index}&wait=1s` : "/v1/changes/topics";
  const response = await send("GET", path, { accept: "application/x-ndjson", signal: stop });
  if (!response.headers.get("Content-Type")?.startsWith("application/x-ndjson") || !response.body) {
    heard(await response.json());
    return;
  }
  const lines = response.body.pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = ""; ;) {
    const { done, value } = await lines.read();
    if (done) return;
    const parts = (rest + value).split("\n");
    rest = parts.pop() ?? "";
    for (const line of parts) if (line) heard(JSON.parse(line));
  }
}

async function follow() {
  for (;;) {
    if (document.hidden) {
      // Browsers open few connections to a server; hidden tabs leave them to visible ones.
      clearTimeout(silence);
      become("paused");
      await new Promise((done) => document.addEventListener("visibilitychange", done, { once: true }));
      continue;
    }
    listening = new AbortController();
    const started = performance.now();
    try {
      await listen(listening.signal);
    } catch (error) {
      clearTimeout(silence);
      const denied = error instanceof Refused && error.status === 403;
      if (!document.hidden && !restarting) become(denied ? "refused" : "away");
    }
    const { state } = connection.peek();
    const least = restarting ? 0 : state === "live" ? PACE : state === "refused" ? RETRY_REFUSED : RETRY;
    const pause = least - (performance.now() - started);
    restarting = false;
    if (pause > 0) await new Promise((done) => setTimeout((wake = done), pause));
  }
}

let restarting = false;
/** Ends the pause between two attempts. @type {(value?: unknown) => void} */
let wake = () => {};

function restart() {
  restarting = true;
  listening?.abort();
  wake();
}

/** Starts to listen for hints. */
export function start() {
  document.addEventListener("visibilitychange", () => document.hidden && restart());
  let known = token.peek();
  token.subscribe((secret) => {
    if (secret === known) return;
    known = secret;
    recent.clear();
    restart();
    refresh();
  });
  paused.subscribe((on) => {
    if (!on && waiting.size && !pump) pump = setTimeout(next, 0);
  });
  follow();
}

/**
 * The node that serves the console. A name stays empty while it is unknown or may not be read; `acl` says whether there is access
 * control, once that is known.
 */
export const self = signal({ node: "", datacenter: "", version: "", server: true, acl: /** @type {boolean | undefined} */ (undefined) });

/** The names of all datacenters, that of the node first. */
export const datacenters = signal(/** @type {string[]} */ ([]));

/** Reads JSON from the node itself. @param {string} path */
const getOwn = async (path) => (await send("GET", path, { datacenter: "" })).json();

/** Reads the names of the datacenters, and directs all requests to the wanted one if it exists. @param {string} wanted */
export async function chooseDatacenter(wanted) {
  // A client agent that reaches no server knows only its own.
  datacenters.value = await getOwn("/v1/catalog/datacenters").catch(async () => [(await getOwn("/v1/agent/self")).Config.Datacenter]);
  remote.value = datacenters.peek().indexOf(wanted) > 0 ? wanted : "";
  self.value = { ...self.peek(), datacenter: remote.peek() || datacenters.peek()[0] };
}

/** Reads what `self` holds. For another datacenter it has that name, and no node. */
export async function identify() {
  const { datacenter } = self.peek();
  try {
    const { Config, DebugConfig } = await getOwn("/v1/agent/self");
    self.value = {
      node: remote.peek() ? "" : Config.NodeName,
      datacenter,
      version: Config.Version,
      server: Config.Server,
      acl: DebugConfig.ACLsEnabled,
    };
  } catch (error) {
    if (!(error instanceof Refused)) throw error;
    self.value = { ...self.peek(), acl: true };
  }
}
