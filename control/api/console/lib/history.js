// @ts-check
// Where the versions of keys and config entries are, and who wrote them.

import { keyPath, url } from "./api.js";

/**
 * @typedef {{
 *   Key: string, Version: number, Action: "set" | "delete", Time: string | null, AccessorID: string, Description: string,
 *   Flags: number, Size: number, Change?: string, Current: boolean, Creation?: boolean, Value?: string | null
 * }} Version
 */

/** @param {string} key */
export const keyHistory = (key) => keyPath("/v1/history/kv", key);

/** @param {string} kind @param {string} name */
export const configHistory = (kind, name) => url`/v1/history/config/${kind}/${name}`;

/** Empty without access control. @param {Version} version */
export const authorOf = ({ Description, AccessorID }) => Description || AccessorID;
