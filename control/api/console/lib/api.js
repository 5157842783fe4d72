// @ts-check
// Requests to the public HTTP API, with the token of this tab. Nothing else in the console calls `fetch`.

import { signal } from "./ui.js";

/** The address of the server, ends in a slash. The console is at `ui/assets/VERSION/` below it. */
export const server = new URL("../../../../", import.meta.url);

/** The datacenter that the page shows, if it is not that of the node. Choosing another one loads the page again. */
export const remote = signal("");

/** Routes that ignore `?dc=`, and would show or change the node's own datacenter. */
const OF_NODE = /^\/v1\/(agent\/|event\/list)/;

const TOKEN = "callboard.token";

/** The access token; empty without one. It lives as long as the tab. */
export const token = signal(sessionStorage.getItem(TOKEN) ?? "");

/** @param {string} secret */
export function setToken(secret) {
  if (secret) sessionStorage.setItem(TOKEN, secret);
  else sessionStorage.removeItem(TOKEN);
  token.value = secret;
}

const READ_ONLY = "callboard.read-only";

/** Whether the console refuses to change anything. */
export const readOnly = signal(localStorage.getItem(READ_ONLY) === "yes");

/** @param {boolean} on */
export function setReadOnly(on) {
  localStorage.setItem(READ_ONLY, on ? "yes" : "no");
  readOnly.value = on;
}

/** A response whose status is not 2xx. The message is the text of the server. */
export class Refused extends Error {
  /**
   * @param {number} status
   * @param {string} text
   * @param {Headers} [headers]
   */
  constructor(status, text, headers = new Headers()) {
    super(text.trim() || `The server answered with status ${status}.`);
    this.status = status;
    this.headers = headers;
  }
}

/** The server could not be reached, or the connection broke. */
export class Unreachable extends Error {
  constructor() {
    super("The server does not answer.");
  }
}

/**
 * Makes a path; each value is encoded as one segment or query value.
 * `url\`/v1/catalog/service/${name}?stale\``
 * @param {TemplateStringsArray} parts
 * @param {...(string | number)} values
 */
export function url(parts, ...values) {
  return parts.map((part, at) => (at === 0 ? part : encodeURIComponent(String(values[at - 1])) + part)).join("");
}

/**
 * @typedef {object} Answer
 * @property {string} text the body
 * @property {Headers} headers
 * @property {number} index the value of `X-Consul-Index`, or 0
 */

/** Whether rows were left out because the token may not read them. @param {{ headers: Headers }} answer */
export const isFiltered = ({ headers }) => headers.get("X-Consul-Results-Filtered-By-ACLs") === "true";

/**
 * Sends a request.
 * @param {string} method
 * @param {string} path begins with `/v1/`; see `url`
 * @param {{ body?: unknown, accept?: string, signal?: AbortSignal, datacenter?: string }} [options] a body that is not text is sent as
 * JSON; an empty datacenter is that of the node
 * @returns {Promise<Response>} with status 2xx
 * @throws {Refused | Unreachable}
 */
export async function send(method, path, { body, accept, signal, datacenter = remote.peek() } = {}) {
  if (datacenter) {
    if (OF_NODE.test(path)) throw new Refused(400, `This needs the console of a node in ${datacenter}.`);
    // A stale read of a service comes from this datacenter's copy, which may be older than the hint that caused the read.
    path = path.replace(/^(\/v1\/(?:health|catalog)\/(?:service|connect)\/[^?]*\?)stale(?:&|$)/, "$1");
    path += (path.includes("?") ? "&" : "?") + url`dc=${datacenter}`;
  }
  /** @type {Record<string, string>} */
  const headers = {};
  if (token.peek()) headers["X-Consul-Token"] = token.peek();
  if (accept) headers.Accept = accept;
  const sent = body === undefined || typeof body === "string" || body instanceof Blob ? body : JSON.stringify(body);
  let response;
  try {
    response = await fetch(new URL(path.slice(1), server), { method, headers, body: sent, signal, cache: "no-store" });
  } catch (error) {
    if (signal?.aborted) throw error;
    throw new Unreachable();
  }
  if (!response.ok) throw new Refused(response.status, await response.text().catch(() => ""), response.headers);
  return response;
}

/**
 * Reads a path.
 * @param {string} path
 * @param {AbortSignal} [signal]
 * @returns {Promise<Answer>}
 */
export async function read(path, signal) {
  const response = await send("GET", path, { signal });
  const text = await response.text().catch((error) => {
    if (signal?.aborted) throw error;
    throw new Unreachable();
  });
  return { text, headers: response.headers, index: Number(response.headers.get("X-Consul-Index")) };
}

/**
 * Reads JSON once. For what stays on screen use `useData` of live.js.
 * @param {string} path
 * @param {AbortSignal} [signal]
 * @returns {Promise<any>}
 */
export async function get(path, signal) {
  return JSON.parse((await read(path, signal)).text);
}

/**
 * Parses JSON without loss: integers that a number cannot hold become a `bigint`.
 * @param {string} content
 */
export function parse(content) {
  // A reviver makes parsing several times slower.
  if (!/\d{16}/.test(content)) return JSON.parse(content);
  const exact = (/** @type {string} */ _, /** @type {unknown} */ value, /** @type {{ source?: string }} */ context) =>
    typeof value === "number" && !Number.isSafeInteger(value) && /^\d+$/.test(context?.source ?? "") ? BigInt(context.source ?? 0) : value;
  return JSON.parse(content, /** @type {any} */ (exact));
}

/**
 * Reads JSON once, with what the headers say about it. The value is `null` if it does not exist.
 * @param {string} path
 * @returns {Promise<{ value: any, index: number, filtered: boolean }>}
 */
export async function find(path) {
  const { text, headers } = await read(path).catch((error) => {
    if (error.status !== 404) throw error;
    return { text: "null", headers: error.headers };
  });
  return { value: parse(text), index: Number(headers.get("X-Consul-Index")), filtered: isFiltered({ headers }) };
}

/** The path of a key below a route. Browsers remove `.` and `..` as parts of a path, also if they are encoded. @param {string} route @param {string} key */
export const keyPath = (route, key) => route + (/^\.\.?$/.test(key) ? "%2F" : "/") + encodeURIComponent(key);
