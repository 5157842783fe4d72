// @ts-check
// Numbers, times and names as text.

/**
 * A duration, such as `12 s` or `3 min`.
 * @param {number} ms
 */
export function duration(ms) {
  const seconds = Math.max(0, Math.round(ms / 1000));
  if (seconds < 90) return `${seconds} s`;
  if (seconds < 90 * 60) return `${Math.round(seconds / 60)} min`;
  if (seconds < 36 * 3600) return `${Math.round(seconds / 3600)} h`;
  return `${Math.round(seconds / 86400)} days`;
}

/**
 * A moment in the reader's time zone.
 * @param {number | string | Date} moment
 */
export function time(moment) {
  const date = new Date(moment);
  const today = new Date().toDateString() === date.toDateString();
  return today ? date.toLocaleTimeString() : date.toLocaleString();
}

/**
 * `1 instance`, `2 instances`.
 * @param {number} number
 * @param {string} one
 * @param {string} [many]
 */
export function count(number, one, many = `${one}s`) {
  return `${number.toLocaleString("en")} ${number === 1 ? one : many}`;
}

/**
 * An address with a port; IPv6 addresses get brackets.
 * @param {string} host
 * @param {number} port
 */
export function address(host, port) {
  if (!port) return host;
  return host.includes(":") ? `[${host}]:${port}` : `${host}:${port}`;
}

/** Orders names as people do: `web-2` before `web-10`. */
export const byName = new Intl.Collator("en", { numeric: true, sensitivity: "base" }).compare;
