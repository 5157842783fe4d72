// @ts-check
// Reads and writes the config entries of services.

import { url, write } from "../../lib/api.js";
import { useData } from "../../lib/live.js";

/** @typedef {import("./rules.js").ConfigEntry} ConfigEntry */

/** @param {ConfigEntry[] | undefined} entries @param {string} name */
export const entryOf = (entries, name) => entries?.find(({ Name }) => Name.toLowerCase() === name.toLowerCase()) ?? null;

/**
 * The entry of a kind. The list of a kind is read, because a missing entry is not an error there.
 * @param {string} kind
 * @param {string} name
 */
export function useEntry(kind, name) {
  const data = useData(url`/v1/config/${kind}?stale`, [["config", kind]]);
  return { data, entry: entryOf(data.value, name) };
}

/** @param {ConfigEntry} entry */
export const withoutIndexes = ({ CreateIndex, ModifyIndex, Hash, ...rest }) => rest;

/** Writes an entry if the stored one still has this index. @param {ConfigEntry} entry */
export async function saveEntry(entry, index = 0) {
  if (!(await write(url`/v1/config?cas=${index}`, withoutIndexes(entry)))) {
    throw new Error("Another client has changed this rule since you opened it. Close this dialog to see the change, then edit again.");
  }
}
