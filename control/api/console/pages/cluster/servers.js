// @ts-check
// The servers that hold the registry: who leads, who lags, and what may fail.

import { get, Refused, url } from "../../lib/api.js";
import { byName, count, time } from "../../lib/format.js";
import { connection, useData } from "../../lib/live.js";
import { usePolled } from "../../lib/poll.js";
import { link } from "../../lib/router.js";
import { html } from "../../lib/ui.js";
import { Action } from "../../parts/action.js";
import { Properties, Show } from "../../parts/page.js";
import { StatusBadge } from "../../parts/status.js";
import { MemberStatus } from "./members.js";

/**
 * @typedef {{
 *   ID: string, Name: string, Address: string, SerfStatus: string, Leader: boolean, LastContact: string, LastIndex: number,
 *   Healthy: boolean, Voter: boolean, StableSince: string
 * }} Server
 */

/** @typedef {{ Healthy: boolean, FailureTolerance: number, Servers: Server[] }} Health */

const NO_LEADER = html`<${StatusBadge} status="critical">None. Changes fail until one is elected.<//>`;

/** The smallest majority. @param {number} voters */
const majority = (voters) => Math.floor(voters / 2) + 1;

/** @param {Server} server */
const isUp = ({ SerfStatus }) => SerfStatus === "alive" || SerfStatus === "leaving";

export function Servers() {
  const data = usePolled("/v1/operator/autopilot/state");
  // Only a leader knows that state, so without one the last is outdated.
  if (!connection.value.leader) return html`<${WithoutLeader} />`;
  return html`<${Show} data=${data} what="the servers">${(/** @type {any} */ state) => html`<${Overview} health=${fromState(state)} />`}<//>`;
}

/** What gossip knows of the servers. */
function WithoutLeader() {
  const data = useData("/v1/agent/members", [["members"]]);
  return html`<div class="stack">
    <section class="card"><${Properties} of=${{ Leader: NO_LEADER }} /></section>
    <${Show} data=${data} what="the servers">
      ${(/** @type {import("./members.js").Member[]} */ members) => html`<section class="card scroll"><table class="plain unbroken">
        <thead><tr><th scope="col">Server</th><th scope="col">Status</th><th scope="col">Address</th></tr></thead>
        <tbody>
          ${members
            .filter(({ Tags }) => Tags.role === "consul")
            .sort((a, b) => byName(a.Name, b.Name))
            .map(
              ({ Name, Status, Addr }) =>
                html`<tr key=${Name}><th scope="row">${Name}</th><td><${MemberStatus} number=${Status} /></td><td class="mono">${Addr}</td></tr>`,
            )}
        </tbody>
      </table></section>`}
    <//>
  </div>`;
}

/**
 * The state instead of the health, whose status is 429 as soon as one server fails.
 * @param {any} state
 * @returns {Health}
 */
function fromState({ Healthy, FailureTolerance, Servers, Leader }) {
  const rows = Object.values(Servers).map((/** @type {any} */ row) => ({
    ...row,
    SerfStatus: row.NodeStatus,
    Leader: row.ID === Leader,
    Voter: row.Status !== "non-voter",
  }));
  return { Healthy, FailureTolerance, Servers: rows.sort((a, b) => byName(a.Name, b.Name)) };
}

/** @param {{ health: Health }} props */
function Overview({ health }) {
  const { Servers, FailureTolerance } = health;
  const voters = Servers.filter(({ Voter }) => Voter);
  const leader = Servers.find(({ Leader }) => Leader);
  return html`<div class="stack">
    <section class="card">
      <${Properties}
        of=${{
          Leader: leader ? html`<a href=${link`nodes/${leader.Name}`}>${leader.Name}</a>` : NO_LEADER,
          Voters: `${voters.length}, of which ${majority(voters.length)} must be up`,
          "May fail": html`<${StatusBadge} status=${FailureTolerance > 0 ? "passing" : voters.length > 1 ? "warning" : "none"}>
            ${FailureTolerance > 0 ? count(FailureTolerance, "server") : voters.length > 1 ? "None: one more failure stops all changes" : "None: there is only one server"}
          <//>`,
          "Last snapshot": html`<${Snapshot} />`,
        }}
      />
    </section>
    <section class="card scroll">
      <table class="plain unbroken">
        <thead>
          <tr>
            <th scope="col">Server</th><th scope="col">Role</th><th scope="col">Health</th><th scope="col">Behind the leader</th><th scope="col">Last contact</th>
            <th scope="col">Address</th><th scope="col" class="wide">Unchanged since</th><th scope="col"><span class="hidden">Actions</span></th>
          </tr>
        </thead>
        <tbody>
          ${Servers.map(
            (server) => html`<tr key=${server.ID}>
              <th scope="row"><a href=${link`nodes/${server.Name}`}>${server.Name}</a></th>
              <td>${server.Leader ? "Leader" : server.Voter ? "Voter" : "Joins as a voter soon"}</td>
              <td><${StatusBadge} status=${server.Healthy ? "passing" : "critical"}>${server.Healthy ? "Healthy" : isUp(server) ? "Unhealthy" : server.SerfStatus}<//></td>
              <td>${server.Leader || !leader ? "" : count(Math.max(0, leader.LastIndex - server.LastIndex), "entry", "entries")}</td>
              <td>${server.Leader ? "" : contact(server.LastContact)}</td>
              <td class="mono">${server.Address}</td>
              <td class="wide">${time(server.StableSince)}</td>
              <td><div class="actions"><${Transfer} server=${server} /><${Remove} server=${server} voters=${voters} /></div></td>
            </tr>`,
          )}
        </tbody>
      </table>
    </section>
    <section class="card">
      <h2>Replace a server</h2>
      <ol class="steps">
        <li>Start the new server with an empty data folder and <code>-retry-join</code>, and wait until it is a healthy voter above.</li>
        <li>Stop the old one with <code>callboard leave</code>. If it is dead and still listed, remove it above.</li>
      </ol>
    </section>
  </div>`;
}

/** The longest duration means that there was no contact. @param {string} text */
const contact = (text) => (/^\d{5,}h/.test(text) ? "Never" : text);

function Snapshot() {
  const { value, error } = useData("/v1/agent/self", [["leader"]]);
  if (error instanceof Refused) return error.status === 403 ? "Needs the permission to read this agent" : error.message;
  if (!value) return null;
  const { last_snapshot_index: last, applied_index: applied } = value.Stats.raft;
  const later = count(Math.max(0, Number(applied) - Number(last)), "entry", "entries");
  return html`${value.Config.NodeName}: ${last === "0" ? `none yet; ${later} in the log` : `up to entry ${last}; ${later} in the log after it`}`;
}

/** @typedef {import("../../lib/change.js").Change} Change */
/** @typedef {import("../../lib/change.js").Step} Step */

/** The servers, as the dialogs show them. */
const SERVERS = {
  look: async () => fromState(await get("/v1/operator/autopilot/state")).Servers,
  about: (/** @type {Server[]} */ servers) =>
    servers.map((one) => `${one.Name}: ${one.Leader ? "leader" : one.Voter ? "voter" : "no voter"}, ${one.SerfStatus}`).join("\n"),
};

/** @param {{ server: Server }} props */
function Transfer({ server }) {
  if (server.Leader || !server.Voter) return null;
  const run = (/** @type {Step} */ { write }) => write(url`/v1/operator/raft/transfer-leader?id=${server.ID}`, undefined, "POST");
  return html`<${Action}
    name="server-lead"
    label="Make leader"
    kind="small"
    title=${`Make ${server.Name} the leader`}
    ...${SERVERS}
    run=${run}
    done=${`${server.Name} takes over`}
    disabled=${!server.Healthy}
    why="The server is not healthy"
  >
    ${(/** @type {Change} */ { state }) => html`<p>${state.find((/** @type {Server} */ { Leader }) => Leader)?.Name ?? "The present leader"} hands over to ${server.Name} as soon as that has the whole log. Writes wait for a moment; none is lost.</p>`}
  <//>`;
}

/** @param {{ server: Server, voters: Server[] }} props */
function Remove({ server, voters }) {
  const run = (/** @type {Step} */ { write }) => write(url`/v1/operator/raft/peer?id=${server.ID}`, undefined, "DELETE");
  return html`<${Action}
    name="server-remove"
    label="Remove"
    kind="small"
    danger
    title=${`Remove ${server.Name} from the servers`}
    ...${SERVERS}
    run=${run}
    done=${`${server.Name} was removed`}
    disabled=${voters.every(({ ID }) => ID === server.ID)}
    why="It is the only voter"
  >
    ${(/** @type {Change} */ { state }) => html`<${AfterRemoval} id=${server.ID} servers=${state} />`}
  <//>`;
}

/** @param {{ id: string, servers: Server[] }} props */
function AfterRemoval({ id, servers }) {
  const server = servers.find(({ ID }) => ID === id);
  if (!server) return html`<p>It is not among the servers any more.</p>`;
  const left = servers.filter(({ ID, Voter }) => Voter && ID !== id);
  const up = left.filter(isUp).length;
  const needed = majority(left.length);
  return html`<p>
      ${
        server.Voter
          ? `${count(left.length, "voter")} remain, of which ${needed} must be up. Now ${up} are, so ${up < needed ? "the cluster loses its majority and refuses all changes" : `${up > needed ? count(up - needed, "more server") : "no other server"} may fail`}.`
          : "It does not vote, so the majority stays as it is."
      }
    </p>
    ${up < needed && server.Voter && html`<div class="problem"><strong>The cluster stops</strong><span>Start another server first.</span></div>`}
    ${server.Leader && html`<p>It is the leader: the others elect a new one first, and writes wait for a moment.</p>`}
    ${isUp(server) && html`<p>It is running. Stop it first with <code>callboard leave</code>, or it may join again.</p>`}`;
}
