// @ts-check
// Keys and values: reading, writing with compare-and-set, and the format of `consul kv export`.

import { find, keyPath, parse, Refused, url } from "./api.js";
import { link, segment } from "./router.js";

/** @typedef {number | bigint} Flags 64 bits without a sign, more than a JavaScript number can hold */
/** @typedef {{ Key: string, Value: string | null, Flags: Flags, Session?: string, LockIndex: number, CreateIndex: number, ModifyIndex: number }} Entry */

/** @typedef {import("./change.js").Write} Write */

/** The page of a key, whatever it ends in. @param {string} key */
export const keyPage = (key) => link`kv/` + key.split("/").map(segment).join("/") + "/edit";

/**
 * The page of a key, or of a folder if it ends in a slash, as in Consul's console.
 * @param {string} key
 */
export const page = (key) => (key === "" || key.endsWith("/") ? keyPage(key).replace(/%2500\/edit$/, "") : keyPage(key));

/** The folder that contains a key or a folder. @param {string} key */
export const folderOf = (key) => key.slice(0, key.slice(0, -1).lastIndexOf("/") + 1);

/** The last part of a key; a folder keeps its slash. @param {string} key */
export const nameOf = (key) => key.slice(folderOf(key).length);

/** @param {string} key */
export const path = (key) => keyPath("/v1/kv", key);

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
 * @returns {Promise<{ rows: any[], index: number, filtered: boolean }>}
 */
export async function below(prefix, what) {
  const { value, index, filtered } = await find(`${path(prefix)}?${what}`);
  for (const row of value ?? []) if (!(row.Key ?? row).startsWith(prefix)) throw new Error(REWRITTEN);
  return { rows: value ?? [], index, filtered };
}

/** A proxy that merges slashes or resolves dots would direct a write to other keys. */
const REWRITTEN = "The response is about another key. A proxy before the console must pass paths on unchanged.";

/**
 * @param {string} key
 * @returns {Promise<Entry | null>}
 */
export async function readKey(key) {
  const entry = (await find(path(key))).value?.[0] ?? null;
  if (entry && entry.Key !== key) throw new Error(REWRITTEN);
  return entry;
}

/** @param {string | null} base64 */
export function bytes(base64) {
  return Uint8Array.from(atob(base64 ?? ""), (sign) => sign.charCodeAt(0));
}

/** The text of a value; `null` if it is not UTF-8. @param {string | null} base64 */
export function utf8(base64) {
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes(base64));
  } catch {
    return null;
  }
}

/** The text of a value; `null` if it is not UTF-8, or has characters that a page does not show. @param {string | null} base64 */
export function text(base64) {
  const found = utf8(base64);
  return found === null || /[\x00-\x08\x0b\x0c\x0e-\x1f\x7f]/.test(found) ? null : found;
}

/** Any value as visible text: `\xHH` stands for a byte, and `\\` for a backslash. @param {string | null} base64 */
export function escaped(base64) {
  const found = utf8(base64);
  const escape = (/** @type {string} */ sign) => (sign === "\\" ? "\\\\" : `\\x${sign.charCodeAt(0).toString(16).padStart(2, "0")}`);
  return (found ?? atob(base64 ?? "")).replace(found === null ? /[^\t\n -[\]-~]/g : /[\x00-\x08\x0b-\x1f\x7f\\]/g, escape);
}

/** The reverse of `escaped`. A backslash that begins no escape stands for itself. @param {string} content */
export function unescaped(content) {
  const unescape = (/** @type {string} */ _, /** @type {string} */ code) => (code ? String.fromCharCode(parseInt(code, 16)) : "\\");
  return btoa(atob(base64(content)).replace(/\\(?:x([0-9a-f]{2})|\\)/gi, unescape));
}

/** Two values as texts to compare. @param {(string | null)[]} values */
export function comparable(...values) {
  const texts = values.map(text);
  return texts.includes(null) ? values.map(escaped) : /** @type {string[]} */ (texts);
}

/** All that a write can replace, as text. @param {Entry | null} entry */
export const describe = (entry) =>
  entry
    ? `${text(entry.Value) ?? escaped(entry.Value)}\n\nFlags ${entry.Flags}, index ${entry.ModifyIndex}${entry.Session ? ", locked" : ""}`
    : "It does not exist.";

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

/** @typedef {{ key: string, flags: Flags | string, value: string }} Exported the value is in base64 */
/** @typedef {Exported & { index: number }} Row `index` is the expected ModifyIndex, 0 for a new key */

/**
 * Writes a key if it has the expected index.
 * @param {Write} write
 * @param {Row} row
 */
export function put(write, { key, value, flags, index }) {
  // A Blob without a type keeps the browser from adding one.
  return write(`${path(key)}${url`?cas=${index}&flags=${String(flags)}`}`, new Blob([bytes(value)]));
}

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
    if (typeof value !== "string" || typeof flags === "string" || !/^\d+$/.test(String(flags)) || flags >= 2n ** 64n)
      throw new Error(`The entry ${key} has no value in base64, or no number of 64 bits as flags.`);
    try {
      return { key, flags, value: btoa(atob(value)) };
    } catch {
      throw new Error(`The value of ${key} is not base64.`);
    }
  });
}

/** The most operations in a transaction, and their size in bytes. */
const OPERATIONS_MAX = 64;
const BYTES_MAX = 300_000;

/**
 * Writes entries in as few transactions as the limits allow, each only if its keys are as expected.
 * @param {Write} write
 * @param {Row[]} all
 * @param {(text: string) => void} report
 */
export async function putAll(write, all, report) {
  // The largest first: if the server refuses its size, nothing is written yet.
  const rows = all.toSorted((a, b) => b.value.length - a.value.length);
  const sizeOf = (/** @type {Row} */ { key, value }) => 6 * key.length + value.length + 100;
  let done = 0;
  while (done < rows.length) {
    let end = done + 1;
    let size = sizeOf(rows[done]);
    while (end < rows.length && end - done < OPERATIONS_MAX && (size += sizeOf(rows[end])) < BYTES_MAX) end++;
    const operations = rows.slice(done, end).map(({ key, flags, value, index }) => ({
      KV: { Verb: "cas", Key: key, Value: value, Flags: flags, Index: index },
    }));
    try {
      // In base64, a value of the maximum size does not fit into a transaction.
      await (operations.length === 1 ? put(write, rows[done]) : write("/v1/txn", encode(operations)));
    } catch (error) {
      throw explain(/** @type {Error} */ (error), rows[done].key, done ? `${done} of ${rows.length} keys are written. ` : "");
    }
    done = end;
    report(`${done} of ${rows.length} keys are written.`);
  }
}

/** @param {Error} error of a transaction, or of the write of one key @param {string} key @param {string} written */
function explain(error, key, written) {
  /** @type {{ What: string }[] | undefined} */
  const faults = error.message.startsWith("{") ? JSON.parse(error.message).Errors : undefined;
  const message = written + (faults ? faults[0].What : `${key}: ${error.message}`);
  // A plain conflict would be shown as "nothing was written".
  return error instanceof Refused && !(written && error.status === 409) ? new Refused(error.status, message) : new Error(message);
}
