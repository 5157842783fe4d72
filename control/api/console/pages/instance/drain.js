// @ts-check
// Drains an instance: callers leave it first, then it is deregistered unless its owner would register it again.

import { asText } from "../../lib/change.js";
import { go, link } from "../../lib/router.js";
import { html } from "../../lib/ui.js";
import { Action, Input } from "../../parts/action.js";
import { notify } from "../../parts/notice.js";
import { deregister, DRAINED, startMaintenance, subjectAt } from "./decisions.js";

/** @typedef {import("../../lib/change.js").Change} Change */
/** @typedef {import("../../lib/change.js").Step} Step */
/** @typedef {{ entry: import("../service/service.js").Entry, keeper: import("./keeper.js").Keeper }} Props */

/** Whether the owner would undo a deregistration. @param {Props} props */
function wouldReturn({ entry, keeper }) {
  return (
    keeper.kind === "agent" ||
    (keeper.kind === "application" && entry.Checks.some(({ ServiceID, Status }) => ServiceID && Status !== "critical"))
  );
}

/** @param {Props} props */
export function Drain({ entry, keeper }) {
  const place = { node: entry.Node.Node, id: entry.Service.ID };
  const { node, id } = place;
  const subject = subjectAt(place);
  const stays = wouldReturn({ entry, keeper });

  const run = async (/** @type {Step} */ { write, state, draft, report, closed }) => {
    // An earlier maintenance keeps its reason. As a decision, it outlasts the registration.
    if (!state.decision?.Maintenance) await startMaintenance(write, place, state, state.reason ?? DRAINED);
    if (stays) return notify(`${id} is drained.`);

    const end = Date.now() + Number(draft.seconds) * 1000;
    while (Date.now() < end && !closed.aborted) {
      report(
        `${Math.ceil((end - Date.now()) / 1000)} s left. If you cancel or leave this page, the instance stays registered and drained.`,
      );
      await new Promise((done) => setTimeout(done, Math.min(250, end - Date.now())));
    }
    if (closed.aborted) return notify(`${id} stays registered and drained.`);

    const now = await subject.look();
    if (now.reason !== (state.reason ?? DRAINED) || asText(now.instance) !== asText(state.instance))
      throw new Error(`${id} was put back into use or changed during the drain, and stays registered.`);
    await deregister(write, place, now);
    notify(`${id} is drained and deregistered.`);
    go(link`services/${entry.Service.Service}`);
  };

  const effect = (/** @type {Change} */ change) =>
    stays
      ? html`<p>New calls go to other instances at once; calls in flight go on.</p>
        <p>It stays out of use as long as ${keeper.kind === "agent" ? `the agent on ${node}` : "its application"} registers it, also after a restart. “End maintenance” puts it back into use.</p>`
      : html`<p>New calls go to other instances at once. Calls in flight may take the time below, then the instance is deregistered. The application itself keeps running.</p>
        <p>If it registers again within a day, it stays out of use until you end its maintenance.</p>
        <${Input} change=${change} field="seconds" label="Time for calls in flight, in seconds" type="number" min="0" max="3600" required readonly=${change.busy} />`;
  return html`<${Action} name="instance-drain" label="Drain" confirm=${stays ? "Drain" : "Drain and deregister"} title="Drain ${id}?" danger ...${subject} fields=${() => ({ seconds: "30" })} run=${run}>
    ${(/** @type {Change} */ change) => html`${change.state.reason !== null && html`<p>It is in maintenance already, and keeps its reason: ${change.state.reason}</p>`}${effect(change)}`}
  <//>`;
}
