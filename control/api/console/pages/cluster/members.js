// @ts-check
// All nodes that gossip knows, servers and client agents.

import { get, url } from "../../lib/api.js";
import { address, byName, count } from "../../lib/format.js";
import { usePolled } from "../../lib/poll.js";
import { link, useQuery } from "../../lib/router.js";
import { html } from "../../lib/ui.js";
import { Action } from "../../parts/action.js";
import { Empty, Filter, IfReadable, Show } from "../../parts/page.js";
import { StatusBadge } from "../../parts/status.js";
import { Table } from "../../parts/table.js";

/** @typedef {{ Name: string, Addr: string, Port: number, Status: number, Tags: Record<string, string> }} Member */
/** @typedef {import("../../lib/change.js").Step} Step */

/** By number: the word, and the colour of a status that resembles it. */
const STATUS = [
  ["Unknown", "none"],
  ["Alive", "passing"],
  ["Leaving", "maintenance"],
  ["Left", "none"],
  ["Failed", "critical"],
];
const FAILED = 4;

/** @param {{ number: number }} props */
export function MemberStatus({ number }) {
  const [word, status] = STATUS[number] ?? STATUS[0];
  return html`<${StatusBadge} status=${status}>${word}<//>`;
}

/** @param {Member} member */
const role = ({ Tags }) => (Tags.role === "consul" ? "Server" : "Client agent");

export function Members() {
  // The hints come from a server, and say nothing about the gossip of a client agent.
  const data = usePolled("/v1/agent/members");
  const [search, setSearch] = useQuery("q");
  const columns = [
    {
      key: "name",
      label: "Name",
      cell: (/** @type {Member} */ { Name }) => Name,
      order: (/** @type {Member} */ a, /** @type {Member} */ b) => byName(a.Name, b.Name),
    },
    {
      key: "status",
      label: "Status",
      cell: (/** @type {Member} */ { Status }) => html`<${MemberStatus} number=${Status} />`,
      order: (/** @type {Member} */ a, /** @type {Member} */ b) => b.Status - a.Status,
    },
    { key: "role", label: "Role", cell: role, order: (/** @type {Member} */ a, /** @type {Member} */ b) => byName(role(b), role(a)) },
    {
      key: "address",
      label: "Address",
      kind: /** @type {const} */ ("medium"),
      cell: (/** @type {Member} */ { Addr, Port }) => html`<span class="mono">${address(Addr, Port)}</span>`,
    },
    {
      key: "action",
      label: "Action",
      width: "8rem",
      cell: (/** @type {Member} */ member) => (member.Status === FAILED ? html`<${ForceLeave} member=${member} />` : null),
    },
  ];
  return html`<${Show} data=${data} what="the members">
    ${(/** @type {Member[]} */ members) => {
      if (!members.length) return html`<${IfReadable} what="members" needs=${["node"]}><${Empty} title="No members" /><//>`;
      const shown = members.filter(({ Name, Addr }) => `${Name} ${Addr}`.toLowerCase().includes(search.toLowerCase()));
      return html`<div class="tools">
          <${Filter} value=${search} change=${setSearch} hint="Name or address" label="Filter the members" />
          <span class="soft">${count(shown.length, "member")}</span>
        </div>
        <${Table} label="Members" rows=${shown} columns=${columns} rowKey=${(/** @type {Member} */ { Name }) => Name} sort="name" href=${(/** @type {Member} */ { Name }) => link`nodes/${Name}`} />`;
    }}
  <//>`;
}

/** @param {{ member: Member }} props */
function ForceLeave({ member }) {
  const look = async () => {
    const found = (await get("/v1/agent/members")).find((/** @type {Member} */ { Name }) => Name === member.Name);
    return STATUS[found?.Status ?? 0][0];
  };
  const run = (/** @type {Step} */ { write, state }) => {
    if (state !== STATUS[FAILED][0]) throw new Error(`Only a failed member can be removed, and the status of this one is: ${state}.`);
    return write(url`/v1/agent/force-leave/${member.Name}`);
  };
  return html`<${Action}
    name="member-remove"
    label="Remove"
    kind="small"
    danger
    title=${`Remove ${member.Name}`}
    look=${look}
    run=${run}
    done=${`${member.Name} was removed`}
  >
    <p>The member is down. Its node is deregistered now, with the services and checks on it, instead of after the time that the cluster waits.</p>
    <p>If it comes back, it joins and registers again.</p>
  <//>`;
}
