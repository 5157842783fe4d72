// @ts-check
// Sessions and the locks that they hold.

import { find, Refused, url } from "../lib/api.js";
import { byName, count } from "../lib/format.js";
import { keyPage } from "../lib/kv.js";
import { useData } from "../lib/live.js";
import { go, link, useQuery } from "../lib/router.js";
import { html } from "../lib/ui.js";
import { Action, Names } from "../parts/action.js";
import { Icon } from "../parts/icon.js";
import { Code, Empty, Filter, Heading, IfReadable, Properties, Show } from "../parts/page.js";
import { Table } from "../parts/table.js";

/**
 * @typedef {{
 *   ID: string, Name: string, Node: string, TTL: string, Behavior: string, LockDelay: number, NodeChecks: string[] | null,
 *   ServiceChecks: { ID: string }[] | null, LockedKeys?: string[]
 * }} Session
 */

/** @typedef {import("../lib/change.js").Change} Change */
/** @typedef {import("../lib/change.js").Step} Step */

/** Locks change with keys. @type {import("../lib/live.js").Topic[]} */
const TOPICS = [["sessions"], ["kv"]];

/** @param {{ params: Record<string, string> }} props */
export default function Sessions({ params: { id } }) {
  return id ? html`<${One} id=${id} />` : html`<${All} />`;
}

/** @param {Session} session */
const nameOf = ({ Name, ID }) => Name || ID;

function All() {
  const data = useData("/v1/session/list?locks", TOPICS);
  const [search, setSearch] = useQuery("q");
  const columns = [
    {
      key: "name",
      label: "Session",
      cell: nameOf,
      order: (/** @type {Session} */ a, /** @type {Session} */ b) => byName(nameOf(a), nameOf(b)),
    },
    {
      key: "locks",
      label: "Locked keys",
      cell: (/** @type {Session} */ { LockedKeys = [] }) =>
        LockedKeys.map((key) => html`<a key=${key} href=${keyPage(key)}><${Icon} name="lock" /> ${key}</a> `),
      order: (/** @type {Session} */ a, /** @type {Session} */ b) => (b.LockedKeys?.length ?? 0) - (a.LockedKeys?.length ?? 0),
    },
    {
      key: "node",
      label: "Node",
      cell: (/** @type {Session} */ { Node }) => html`<a href=${link`nodes/${Node}`}>${Node}</a>`,
      order: (/** @type {Session} */ a, /** @type {Session} */ b) => byName(a.Node, b.Node),
    },
    {
      key: "ttl",
      label: "TTL",
      width: "7rem",
      kind: /** @type {const} */ ("medium"),
      cell: (/** @type {Session} */ { TTL }) => TTL || "None",
    },
    {
      key: "id",
      label: "ID",
      kind: /** @type {const} */ ("wide"),
      cell: (/** @type {Session} */ { ID }) => html`<span class="mono">${ID}</span>`,
    },
  ];
  return html`<${Heading} title="Sessions and locks" />
    <${Show} data=${data} what="the sessions">
      ${(/** @type {Session[]} */ sessions) => {
        if (!sessions.length) return html`<${None} />`;
        const text = (/** @type {Session} */ { Name, ID, Node, LockedKeys = [] }) =>
          [Name, ID, Node, ...LockedKeys].join(" ").toLowerCase();
        const shown = sessions.filter((session) => text(session).includes(search.toLowerCase()));
        return html`<div class="tools">
            <${Filter} value=${search} change=${setSearch} hint="Name, key, node or ID" label="Filter the sessions" />
            <span class="soft">${count(shown.length, "session")}</span>
          </div>
          <${Table} label="Sessions" rows=${shown} columns=${columns} sort="locks" rowKey=${(/** @type {Session} */ { ID }) => ID} href=${(/** @type {Session} */ { ID }) => link`sessions/${ID}`} />`;
      }}
    <//>`;
}

function None() {
  return html`<${IfReadable} what="sessions" needs=${["session"]}><${Empty} icon="lock" title="There are no sessions">
    <p>A program that locks a key has a session, which ends when the program or its node does.</p>
    <${Code} label="Run a command while holding a lock" text="callboard lock jobs/nightly ./job" />
  <//><//>`;
}

/** @param {{ id: string }} props */
function One({ id }) {
  const data = useData(`${url`/v1/session/info/${id}`}?locks`, TOPICS);
  /** @type {Session | undefined} */
  const session = data.value?.[0];
  return html`<${Heading} title=${session ? nameOf(session) : id} up=${{ label: "Sessions", href: link`sessions` }}>
      ${session && html`<${Destroy} session=${session} />`}
    <//>
    <${Show} data=${data} what="this session">
      ${() => {
        if (!session)
          return html`<${IfReadable} what="sessions" needs=${["session"]}><${Empty} icon="lock" title="This session has ended">Its locks were released, or their keys deleted.<//><//>`;
        const checks = [...(session.NodeChecks ?? []), ...(session.ServiceChecks ?? []).map(({ ID }) => ID)];
        return html`<div class="columns">
          <section class="card">
            <${Properties}
              of=${{
                ID: html`<span class="mono">${session.ID}</span>`,
                Node: html`<a href=${link`nodes/${session.Node}`}>${session.Node}</a>`,
                "Ends when":
                  [...checks.map((check) => `the check ${check} is critical`), session.TTL && `it is not renewed for ${session.TTL}`]
                    .filter(Boolean)
                    .join(", or ") || "it is destroyed",
                "Then its keys are": session.Behavior === "delete" ? "deleted" : "released",
                "Locked again after": `${session.LockDelay / 1e9} s`,
              }}
            />
          </section>
          <section class="card">
            <h2>Locked keys</h2>
            ${
              session.LockedKeys?.length
                ? html`<ul>${session.LockedKeys.map((key) => html`<li key=${key}><a href=${keyPage(key)}>${key}</a></li>`)}</ul>`
                : html`<p class="soft">None that may be read.</p>`
            }
          </section>
        </div>`;
      }}
    <//>`;
}

/** @param {{ session: Session }} props */
function Destroy({ session }) {
  const look = async () => {
    const { value, index, filtered } = await find(url`/v1/session/info/${session.ID}?locks`);
    if (!value?.[0]) throw new Refused(404, "");
    // Only Callboard lists the locks, and during a move it is Consul that has the sessions.
    return { keys: value[0].LockedKeys ?? [], isComplete: !filtered && "LockedKeys" in value[0], index };
  };
  const run = async (/** @type {Step} */ { write, state }) => {
    await write(url`/v1/session/destroy/${session.ID}?if-unchanged=${state.index}`);
    go(link`sessions`);
  };
  const deletes = session.Behavior === "delete";
  const effect = (/** @type {number} */ number) =>
    deletes
      ? `This deletes ${count(number, "key")}:`
      : `This frees ${count(number, "lock")}, which others can take after ${session.LockDelay / 1e9} s:`;
  return html`<${Action} name="session-destroy" label="Destroy" danger title="Destroy the session ${nameOf(session)}" look=${look} about=${(/** @type {any} */ { index, ...shown }) => shown} run=${run} done="The session was destroyed">
    ${(
      /** @type {Change} */ { state: { keys, isComplete } },
    ) => html`${keys.length ? html`<p>${effect(keys.length)}</p><${Names} of=${keys} />` : isComplete && html`<p>It holds no lock.</p>`}
      ${!isComplete && html`<p class="problem">It may hold locks on keys that this token cannot read. ${deletes ? "Those keys are deleted" : "Those locks are freed"} too.</p>`}
      <p>The program that owns it is not stopped, and may go on as if it had the lock.</p>`}
  <//>`;
}
