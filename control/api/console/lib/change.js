// @ts-check
// The one way to change something. The state is read when a dialog or an editor opens, and stays fixed. A write is made
// against that state; if it has changed, nothing is written until the reader has seen the difference.

import { notify } from "../parts/notice.js";
import { readOnly, Refused, send, token } from "./api.js";
import { merge } from "./diff.js";
import { refresh } from "./live.js";
import { useEffect, useState } from "./ui.js";
import { useUnsaved } from "./unsaved.js";

/**
 * Changes something: PUT, or another method. Returns the decoded body, or its text if it is not JSON.
 * @param {string} path with the condition of the write
 * @param {unknown} [body]
 * @param {string} [method]
 * @returns {Promise<any>}
 * @throws {Refused} with status 409 if the condition is not met
 */
async function write(path, body, method = "PUT") {
  if (readOnly.peek()) throw new Error("The console is in read-only mode.");
  const response = await send(method, path, { body });
  const ignored = response.headers.get("X-Callboard-Ignored");
  if (ignored?.includes("Rules.")) notify(`These parts of the policy are unknown, and grant nothing: ${ignored}`);
  const text = await response.text();
  if (text.trim() === "false") throw new Refused(409, "It was changed meanwhile; nothing was written.");
  try {
    return JSON.parse(text);
  } catch {
    return text;
  }
}

/** @typedef {typeof write} Write */
/** @typedef {Record<string, any>} Draft the values of the fields */

/**
 * @typedef {object} Subject what a change is about
 * @property {(edits: Draft) => Promise<any>} [look] reads the state, with the indexes for the write; something new has none
 * @property {(edits: Draft) => unknown[]} [chosen] the fields that choose what `look` reads
 * @property {(state: any, draft: Draft) => unknown} [about] the part of the state that must stay, as text or as data; by default all
 * @property {(state: any) => Draft} [fields] what the fields begin with
 */

/**
 * @typedef {object} Change
 * @property {any} state `undefined` until it is read
 * @property {Draft} draft
 * @property {(values: Draft) => void} set changes fields
 * @property {boolean} isEdited
 * @property {boolean} isReady whether a write can be tried
 * @property {boolean} busy
 * @property {string} progress
 * @property {Error | null} problem
 * @property {{ before: string, after: string, accept: () => void } | null} conflict `accept` goes on with the present state
 * @property {(run: Run) => Promise<boolean>} attempt writes unless the state has changed, and tells whether it did
 * @property {() => void} restart drops the edits, and reads the state again
 */

/**
 * @typedef {object} Step what the code of a write gets
 * @property {Write} write
 * @property {any} state
 * @property {Draft} draft
 * @property {(text: string) => void} report shows the progress
 * @property {AbortSignal} closed code that waits must stop at it
 */
/** @typedef {(step: Step) => Promise<unknown>} Run */

/** @param {unknown} value */
export const asText = (value) =>
  typeof value === "string" ? value : (JSON.stringify(value, (_, part) => (typeof part === "bigint" ? String(part) : part), 2) ?? "");

/**
 * An edited field after another client's change: with both changes if they fit together, and otherwise as edited.
 * @param {any} base
 * @param {any} mine
 * @param {any} theirs
 */
function rebase(base, mine, theirs) {
  if (typeof mine === "string") return merge(base ?? "", mine, theirs ?? "") ?? mine;
  if (!Array.isArray(mine)) return mine;
  const has = (/** @type {unknown[] | undefined} */ list, /** @type {unknown} */ item) => list?.some((one) => asText(one) === asText(item));
  const added = (theirs ?? []).filter((/** @type {unknown} */ item) => !has(base, item) && !has(mine, item));
  return [...mine.filter((item) => !has(base, item) || has(theirs, item)), ...added];
}

/**
 * @param {Subject} subject
 * @returns {Change}
 */
export function useChange({ look, chosen, about = (state) => state, fields }) {
  const [state, setState] = useState(/** @type {any} */ (look ? undefined : null));
  const [edits, setEdits] = useState(/** @type {Draft} */ ({}));
  const [present, setPresent] = useState(/** @type {any} */ (undefined));
  const [problem, setProblem] = useState(/** @type {Error | null} */ (null));
  const [isRead, setRead] = useState(!look);
  const [busy, setBusy] = useState(false);
  const [progress, report] = useState("");
  const [round, setRound] = useState(0);
  const [closed] = useState(() => new AbortController());
  useEffect(() => () => closed.abort(), []);

  const read = () =>
    look?.(edits).catch((error) => {
      throw error.status === 404 ? new Error("It does not exist any more.") : error;
    }) ?? Promise.resolve(null);

  // Another token may be permitted to read what this one is not. A state that is shown stays.
  const [failures, setFailures] = useState(0);
  useEffect(() => void (!isRead && problem && setFailures(failures + 1)), [token.value]);
  useEffect(() => {
    if (!look) return;
    let isCurrent = true;
    setRead(false);
    setProblem(null);
    setPresent(undefined);
    read().then(
      (found) => {
        if (!isCurrent) return;
        setState(found);
        setRead(true);
      },
      (error) => isCurrent && setProblem(error),
    );
    return () => void (isCurrent = false);
  }, [round, failures, ...(chosen?.(edits) ?? [])]);

  const initial = (state !== undefined && fields?.(state)) || {};
  const draft = { ...initial, ...edits };
  const isEdited = Object.keys(edits).length > 0;
  useUnsaved(isEdited && !busy);
  const isInitial = (/** @type {[string, unknown]} */ [name, value]) =>
    name in initial ? asText(value) === asText(initial[name]) : value === undefined;
  const set = (/** @type {Draft} */ values) =>
    setEdits((before) => Object.fromEntries(Object.entries({ ...before, ...values }).filter((field) => !isInitial(field))));
  const describe = (/** @type {unknown} */ found) => asText(about(found, draft));

  /** Reads the state again, and tells whether it differs. That is then the conflict. */
  async function hasChanged() {
    const found = await read();
    const differs = describe(found) !== describe(state);
    if (differs) setPresent(found);
    return { differs, found };
  }

  /** @param {Run} run */
  async function attempt(run) {
    setBusy(true);
    setProblem(null);
    try {
      // The server tests the index of the write. This also covers what is shown beside it, such as the users of a policy.
      if ((await hasChanged()).differs || closed.signal.aborted) return false;
      await run({ write, state, draft, report, closed: closed.signal });
      refresh();
      return true;
    } catch (error) {
      // If this read fails too, the first error says more.
      const after = await hasChanged().catch(() => null);
      if (after && !after.differs) setState(after.found);
      const isConflict = after?.differs && error instanceof Refused && error.status === 409;
      if (!isConflict) setProblem(/** @type {Error} */ (error));
      return false;
    } finally {
      setBusy(false);
      report("");
    }
  }

  function accept() {
    const theirs = fields?.(present) ?? {};
    setEdits(Object.fromEntries(Object.entries(edits).map(([name, mine]) => [name, rebase(initial[name], mine, theirs[name])])));
    setState(present);
    setPresent(undefined);
    setProblem(null);
  }

  function restart() {
    setEdits({});
    setRound(round + 1);
  }

  const conflict = present === undefined ? null : { before: describe(state), after: describe(present), accept };
  return { state, draft, set, isEdited, isReady: isRead && !busy && !conflict, busy, progress, problem, conflict, attempt, restart };
}
