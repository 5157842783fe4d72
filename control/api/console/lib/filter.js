// @ts-check
// The filter language of lists: `tag:v2 status:critical node:n1 meta.version=3 -tag:old text`. All terms must match.

/**
 * @typedef {object} Term
 * @property {string} field `tag`, `status`, `node`, `meta`, or `text` for a word without a field
 * @property {string} key the name in `meta.name=value`
 * @property {string} value in lower case; the text as typed for `meta`
 * @property {boolean} not
 */

const TERM = /(-?)(?:(tag|status|node|meta)(?:\.([^\s=:]+))?[:=])?(?:"([^"]*)"?|(\S+))/gi;

/**
 * Splits the text of a filter. A value with spaces is written in quotes.
 * @param {string} text
 * @returns {Term[]}
 */
export function parseFilter(text) {
  return [...text.matchAll(TERM)].map(([, not, field = "text", key = "", quoted, word]) => {
    const value = quoted ?? word ?? "";
    field = field.toLowerCase();
    return { field, key, value: field === "meta" ? value : value.toLowerCase(), not: not === "-" };
  });
}

/**
 * Whether a row matches all terms.
 * @param {Term[]} terms
 * @param {{ text: string[], tags?: string[], status?: string[], nodes?: string[], meta?: Record<string, string> }} row
 */
export function matches(terms, { text, tags = [], status = [], nodes = [], meta }) {
  const has = (/** @type {string[]} */ values, /** @type {string} */ part) => values.some((value) => value.toLowerCase().includes(part));
  return terms.every(({ field, key, value, not }) => {
    if (field === "meta" && !meta) return true;
    const found =
      field === "tag"
        ? tags.some((tag) => tag.toLowerCase() === value)
        : field === "status"
          ? has(status, value)
          : field === "node"
            ? has(nodes, value)
            : field === "meta"
              ? meta?.[key] === value
              : has(text, value);
    return found !== not;
  });
}

/**
 * The terms about metadata as an expression of the server's `filter` parameter; empty without any.
 * @param {Term[]} terms
 * @param {string} field such as `ServiceMeta`
 */
export function metaExpression(terms, field) {
  const parts = terms.filter((term) => term.field === "meta" && term.key);
  return parts.map(({ key, value, not }) => `${field}[${JSON.stringify(key)}] ${not ? "!=" : "=="} ${JSON.stringify(value)}`).join(" and ");
}
