// @ts-check
// Checks the syntax of values: JSON and YAML completely, of HCL only quotes and brackets.

import { normalize } from "./line-ends.js";

/** @typedef {"json" | "yaml" | "hcl" | "text"} Format */
/** @typedef {{ message: string, line?: number }} Fault */

/** @type {Record<Format, string>} */
export const FORMATS = { json: "JSON", yaml: "YAML", hcl: "HCL", text: "Plain text" };

/**
 * Guesses the format of a value from the name of its key and its beginning.
 * @param {string} key
 * @param {string} value
 * @returns {Format}
 */
export function guess(key, value) {
  const ending = key.toLowerCase().match(/\.(json|ya?ml|hcl|tf)$/)?.[1];
  if (ending) return ending === "json" ? "json" : ending.startsWith("y") ? "yaml" : "hcl";
  return /^\s*[[{]/.test(value) && isJson(normalize(value)) ? "json" : "text";
}

/** @param {string} value */
function isJson(value) {
  try {
    JSON.parse(value);
    return true;
  } catch {
    return false;
  }
}

/**
 * Finds the first fault.
 * @param {Format} format
 * @param {string} text
 * @returns {Promise<Fault | null>}
 */
export async function check(format, text) {
  const value = normalize(text);
  if (format === "json") return checkJson(value);
  if (format === "yaml") return checkYaml(value);
  return format === "hcl" ? checkHcl(value) : null;
}

/** @param {string} value */
function checkJson(value) {
  try {
    JSON.parse(value);
    return null;
  } catch (error) {
    const message = /** @type {Error} */ (error).message;
    const position = message.match(/at position (\d+)/)?.[1];
    const line = position === undefined ? undefined : value.slice(0, Number(position)).split("\n").length;
    return { message: message.replace(/ in JSON at position.*| \(line \d+.*/s, ""), line };
  }
}

/** @param {string} value */
async function checkYaml(value) {
  // @ts-ignore: the vendored file has no types. It sets a global name.
  await import("js-yaml");
  const { loadAll } = /** @type {any} */ (globalThis).jsyaml;
  try {
    loadAll(value);
    return null;
  } catch (error) {
    const { reason, message, mark } = /** @type {any} */ (error);
    return { message: reason ?? message, line: mark ? mark.line + 1 : undefined };
  }
}

const CLOSING = /** @type {Record<string, string>} */ ({ "{": "}", "[": "]", "(": ")" });

/**
 * Reads quotes, comments, here documents and brackets of HCL.
 * @param {string} value
 * @returns {Fault | null}
 */
function checkHcl(value) {
  /** @type {{ sign: string, line: number }[]} */
  const open = [];
  const tokens =
    /<<[-~]?(\w+)[^\n]*\n[\s\S]*?\n\s*\1(?!\w)|#[^\n]*|\/\/[^\n]*|\/\*[\s\S]*?\*\/|"(?:[^"\\\n]|\\.)*"|["{}[\]()]|<<[-~]?\w|\/\*|\n/g;
  let line = 1;
  for (const [token] of value.matchAll(tokens)) {
    if (token in CLOSING) open.push({ sign: token, line });
    else if ("}])".includes(token)) {
      const last = open.pop();
      if (!last) return { message: `${token} closes nothing`, line };
      if (CLOSING[last.sign] !== token) return { message: `${token} closes the ${last.sign} of line ${last.line}`, line };
    } else if (token === '"') return { message: "the quote is not closed on its line", line };
    else if (token === "/*") return { message: "the comment is not closed", line };
    else if (/^<<[-~]?\w$/.test(token)) return { message: "the here document does not end", line };
    line += token.split("\n").length - 1;
  }
  const last = open.pop();
  return last ? { message: `${last.sign} is not closed`, line: last.line } : null;
}
