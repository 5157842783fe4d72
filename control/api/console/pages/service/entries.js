// @ts-check
// Reads the config entries of services.

import { url } from "../../lib/api.js";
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
