// @ts-check
// The view is a function of the URL: `/ui/DATACENTER/PATH?STATE`. Paths are those of Consul's console.

import { self } from "./live.js";
import { computed, signal, useCallback } from "./ui.js";
import { hasUnsaved, mayDiscard } from "./unsaved.js";

/** The path of the console, ends in a slash. */
const ROOT = new URL("../../../", import.meta.url).pathname;

/**
 * @typedef {object} Route
 * @property {string} path such as `services/:name`; a last part `*key` takes the rest; a change of `*tab` alone keeps
 * the state of the page
 * @property {string | ((params: Record<string, string>) => string)} title
 * @property {() => Promise<{ default: (props: { params: any }) => any }>} load imports the page
 * @property {{ label: string, icon: string, key?: string }} [nav] shows it in the navigation; `g` and the key open it
 * @property {string} [section] the path of the navigation entry that contains the page; the first part if left out
 */

/** @typedef {{ datacenter: string, path: string, query: URLSearchParams }} Place */

/** @type {import("@preact/signals").Signal<Place>} */
export const place = signal(read());
/** Parts of the place, for components that need not render again at each key that is typed into a filter. */
export const currentPath = computed(() => place.value.path);
export const currentDatacenter = computed(() => place.value.datacenter);

/** Names may contain what a path cannot: a slash, a dot alone, control characters, nothing at all. */
const UNSAFE = /%(?=[0-9A-F]{2})|\/|[\x00-\x1f\x7f-\x9f]/g;
/** @param {string} text */
const escape = (text) => text.replace(UNSAFE, (sign) => `%${sign.charCodeAt(0).toString(16).toUpperCase().padStart(2, "0")}`);

/**
 * Encodes a name as one part of a path.
 * @param {string} text
 */
export function segment(text) {
  if (text === "") return "%2500";
  if (text === "." || text === "..") return text.replaceAll(".", "%252E");
  return encodeURIComponent(escape(text));
}

/** @param {string} part */
function unescape(part) {
  if (part === "%00") return "";
  return part.replace(/%([0-9A-F]{2})/g, (_, code) => String.fromCharCode(parseInt(code, 16)));
}

/** @param {string} part */
function decode(part) {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}

/** @returns {Place} */
function read() {
  const path = location.pathname.startsWith(ROOT) ? location.pathname.slice(ROOT.length) : "";
  const [datacenter, ...rest] = path.split("/");
  return { datacenter: decode(datacenter), path: rest.join("/"), query: new URLSearchParams(location.search) };
}

/**
 * Makes the address of a view in this datacenter; each value becomes one part of the path.
 * `link\`services/${name}\``
 * @param {readonly string[]} parts
 * @param {...string} values
 */
export function link(parts, ...values) {
  const path = parts.map((part, at) => (at === 0 ? part : segment(values[at - 1]) + part)).join("");
  return ROOT + segment(self.value.datacenter || currentDatacenter.value) + "/" + path;
}

/**
 * Loads a view of another datacenter, so that no data and no dialog of this one remains.
 * @param {string} datacenter
 * @param {string} path
 */
export function openDatacenter(datacenter, path) {
  location.assign(`${ROOT}${segment(datacenter)}/${path}`);
}

/**
 * Matches a path with the pattern of a route.
 * @param {string} pattern
 * @param {string} path still encoded
 * @returns {Record<string, string> | null} the values of its parameters
 */
export function match(pattern, path) {
  const wanted = pattern.split("/");
  const parts = path.split("/");
  if (parts.length > 1 && parts.at(-1) === "" && !wanted.at(-1)?.startsWith("*")) parts.pop();
  /** @type {Record<string, string>} */
  const params = {};
  for (const [at, part] of wanted.entries()) {
    if (part.startsWith("*")) {
      params[part.slice(1)] = parts
        .slice(at)
        .map((text) => unescape(decode(text)))
        .join("/");
      return params;
    }
    if (parts[at] === undefined) return null;
    if (part.startsWith(":")) params[part.slice(1)] = unescape(decode(parts[at]));
    else if (part !== parts[at]) return null;
  }
  return parts.length === wanted.length ? params : null;
}

/**
 * Opens a view without loading the page again, unless the reader wants to keep unsaved input.
 * @param {string} href
 * @param {{ replace?: boolean }} [options]
 */
export function go(href, { replace = false } = {}) {
  if (!mayDiscard()) return;
  if (writing) writeQuery();
  if (replace) history.replaceState(null, "", href);
  else history.pushState(null, "", href);
  const before = place.peek();
  place.value = read();
  if (before.path !== place.peek().path) scrollTo(0, 0);
}

/**
 * The pause in typing after which the URL follows, in milliseconds. Browsers limit how often it may change, and load the page's
 * icon again each time.
 */
const WRITE_AFTER = 600;
let writing = 0;

function writeQuery() {
  clearTimeout(writing);
  writing = 0;
  const text = place.peek().query.toString();
  history.replaceState(null, "", location.pathname + (text ? `?${text}` : ""));
}

/**
 * A value that the URL holds, so that a link or a reload shows the same.
 * @param {string} name
 * @param {string} [initial]
 * @returns {[string, (value: string) => void]}
 */
export function useQuery(name, initial = "") {
  const value = place.value.query.get(name) ?? initial;
  const set = useCallback(
    (/** @type {string} */ next) => {
      const query = new URLSearchParams(place.peek().query);
      if (next === initial) query.delete(name);
      else query.set(name, next);
      place.value = { ...place.peek(), query };
      clearTimeout(writing);
      writing = setTimeout(writeQuery, WRITE_AFTER);
    },
    [name, initial],
  );
  return [value, set];
}

/** Follows the browser's history, and clicks on links to views. */
export function start() {
  // The address bar is about to be read.
  addEventListener("blur", () => writing && writeQuery());
  addEventListener("beforeunload", (event) => hasUnsaved() && event.preventDefault());
  addEventListener("popstate", () => {
    clearTimeout(writing);
    writing = 0;
    if (mayDiscard()) return void (place.value = read());
    // The browser has already moved.
    history.pushState(null, "", link([place.peek().path]));
    writeQuery();
  });
  document.addEventListener("click", (event) => {
    const anchor = event.target instanceof Element ? event.target.closest("a") : null;
    const own = event.button === 0 && !event.ctrlKey && !event.metaKey && !event.shiftKey && !event.altKey;
    if (!anchor || !own || event.defaultPrevented || anchor.target || anchor.hasAttribute("download")) return;
    if (anchor.origin !== location.origin || !anchor.pathname.startsWith(ROOT)) return;
    event.preventDefault();
    go(anchor.href);
  });
}
