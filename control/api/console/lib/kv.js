// @ts-check
// Keys and values: reading, writing with compare-and-set, and the format of `consul kv export`.

import { read, Refused, url, write } from "./api.js";
import { link, segment } from "./router.js";

/** @typedef {number | bigint} Flags 64 bits without a sign, more than a JavaScript number can hold */
/** @typedef {{ Key: string, Value: string | null, Flags: Flags, Session?: string, LockIndex: number, CreateIndex: number, ModifyIndex: number }} Entry */

/**
 * The page of a key, or of a folder if it ends in a slash, as in Consul's console.
 * @param {string} key
 */
export function page(key) {
  const rest =
    key === ""
      ? ""
      : key
          .split("/")
          .map((part, at, all) => (part === "" && at === all.length - 1 ? "" : segment(part)))
          .join("/");
  return link`kv/` + rest + (key === "" || key.endsWith("/") ? "" : "/edit");
}

/** The folder that contains a key or a folder. @param {string} key */
export const folderOf = (key) => key.slice(0, key.lastIndexOf("/", key.length - 2) + 1);

/** The last part of a key; a folder keeps its slash. @param {string} key */
export const nameOf = (key) => key.slice(folderOf(key).length);

/** @param {string} key */
export const path = (key) => url`/v1/kv/${key}`;

/**
 * Parses JSON without loss: integers that a number cannot hold become a `bigint`.
 * @param {string} content
 */
function parse(content) {
  const exact = (/** @type {string} */ _, /** @type {unknown} */ value, /** @type {{ source?: string }} */ context) =>
    typeof value === "number" && !Number.isSafeInteger(value) && /^\d+$/.test(context?.source ?? "") ? BigInt(context.source ?? 0) : value;
  return JSON.parse(content, /** @type {any} */ (exact));
}

/**
 * The reverse of `parse`.
 * @param {unknown} value
 * @param {string} [indent]
 */
function encode(value, indent) {
  const raw = /** @type {any} */ (JSON).rawJSON;
  return JSON.stringify(value, (_, part) => (typeof part === "bigint" ? raw(String(part)) : part), indent);
}

/**
 * Reads below a prefix; no keys are an empty list.
 * @param {string} prefix
 * @param {"keys" | "recurse"} what
 * @returns {Promise<any[]>}
 */
export async function below(prefix, what) {
  try {
    return parse((await read(`${path(prefix)}?${what}`)).text);
  } catch (error) {
    if (error instanceof Refused && error.status === 404) return [];
    throw error;
  }
}

/**
 * @param {string} key
 * @returns {Promise<Entry | null>}
 */
export async function readKey(key) {
  try {
    return parse((await read(path(key))).text)[0];
  } catch (error) {
    if (error instanceof Refused && error.status === 404) return null;
    throw error;
  }
}

/** @param {string | null} base64 */
export function bytes(base64) {
  return Uint8Array.from(atob(base64 ?? ""), (sign) => sign.charCodeAt(0));
}

/**
 * The text of a value; `null` if it is not text.
 * @param {string | null} base64
 */
export function text(base64) {
  try {
    const found = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes(base64));
    return /[\x00-\x08\x0b\x0c\x0e-\x1f]/.test(found) ? null : found;
  } catch {
    return null;
  }
}

/**
 * Bytes as hexadecimal numbers and signs, 16 a line.
 * @param {Uint8Array} data
 */
export function hex(data, linesMax = 512) {
  const lines = [];
  for (let at = 0; at < data.length && lines.length < linesMax; at += 16) {
    const part = [...data.subarray(at, at + 16)];
    const numbers = part
      .map((byte) => byte.toString(16).padStart(2, "0"))
      .join(" ")
      .padEnd(47);
    const signs = part.map((byte) => (byte > 31 && byte < 127 ? String.fromCharCode(byte) : ".")).join("");
    lines.push(`${at.toString(16).padStart(8, "0")}  ${numbers}  ${signs}`);
  }
  return lines.join("\n") + (data.length > 16 * linesMax ? "\n…" : "");
}

/** @param {Uint8Array | string} value */
export function base64(value) {
  const data = typeof value === "string" ? new TextEncoder().encode(value) : value;
  let signs = "";
  for (let at = 0; at < data.length; at += 8192) signs += String.fromCharCode(...data.subarray(at, at + 8192));
  return btoa(signs);
}

/**
 * Writes a key if nobody else has changed it.
 * @param {string} key
 * @param {string | Blob} value
 * @param {{ flags: string, index: number }} options `index` is the expected ModifyIndex, 0 for a new key
 * @returns {Promise<boolean>} false if it has another index
 */
export async function put(key, value, { flags, index }) {
  // A Blob without a type keeps the browser from adding one.
  const body = typeof value === "string" ? new Blob([value]) : value;
  return write(`${path(key)}${url`?cas=${index}&flags=${flags}`}`, body);
}

/** @typedef {{ key: string, flags: Flags, value: string }} Exported */

/** @param {Entry[]} entries */
export function toExport(entries) {
  return encode(
    entries.map(({ Key, Flags, Value }) => ({ key: Key, flags: Flags, value: Value ?? "" })),
    "\t",
  );
}

/**
 * Reads the format of `consul kv export`.
 * @param {string} content
 * @returns {Exported[]}
 */
export function fromExport(content) {
  const rows = parse(content);
  if (!Array.isArray(rows)) throw new Error("The file is no list of keys; `consul kv export` writes one.");
  return rows.map((row, at) => {
    const { key, flags = 0, value = "" } = row ?? {};
    if (typeof key !== "string" || !key) throw new Error(`Entry ${at + 1} has no key.`);
    if (typeof value !== "string" || !["number", "bigint"].includes(typeof flags))
      throw new Error(`The entry ${key} has no value in base64, or no number as flags.`);
    try {
      atob(value);
    } catch {
      throw new Error(`The value of ${key} is not base64.`);
    }
    return { key, flags, value };
  });
}

/** The most operations in a transaction, and their size in bytes. */
const OPERATIONS_MAX = 64;
const BYTES_MAX = 300_000;

/**
 * Writes entries in transactions, each only if the keys are as expected.
 * @param {(Exported & { index: number })[]} rows `index` is the expected ModifyIndex, 0 for a new key
 * @param {(done: number) => void} progress
 */
export async function putAll(rows, progress) {
  let done = 0;
  while (done < rows.length) {
    let [end, size] = [done, 0];
    while (end < rows.length && end - done < OPERATIONS_MAX && (end === done || size + rows[end].value.length < BYTES_MAX))
      size += rows[end++].value.length;
    const operations = rows.slice(done, end).map(({ key, flags, value, index }) => ({
      KV: { Verb: "cas", Key: key, Value: value, Flags: flags, Index: index },
    }));
    try {
      await write("/v1/txn", encode(operations));
    } catch (error) {
      if (error instanceof Refused && done) error.message = `${done} of ${rows.length} keys are written. ${error.message}`;
      throw error;
    }
    progress((done = end));
  }
}
