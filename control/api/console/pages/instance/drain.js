// @ts-check
// Drains an instance: callers leave it first, then it is deregistered unless its owner would register it again.

import { get, url } from "../../lib/api.js";
import { go, link } from "../../lib/router.js";
import { html, useState } from "../../lib/ui.js";
import { Action } from "../../parts/action.js";
import { notify } from "../../parts/notice.js";
import { isMaintenance } from "../../parts/status.js";
import { deregister } from "./deregister.js";
import { DRAINED, startMaintenance } from "./decisions.js";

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
  const [seconds, setSeconds] = useState(30);
  const [left, setLeft] = useState(/** @type {number | null} */ (null));
  const { ID, Service: name } = entry.Service;
  const node = entry.Node.Node;
  if (wouldReturn({ entry, keeper }) && left === null) {
    return html`<${Action} label="Drain" title="Drain ${ID}?" danger run=${() => startMaintenance(node, ID, DRAINED)} done="${ID} is drained.">
      <p>New calls go to other instances at once; calls in flight go on.</p>
      <p>It stays listed as drained as long as ${keeper.kind === "agent" ? `the agent on ${node}` : "its application"} registers it, also after a restart. “End maintenance” puts it back into use.</p>
    <//>`;
  }
  const wait = async (/** @type {AbortSignal} */ closed) => {
    const end = Date.now() + seconds * 1000;
    while (Date.now() < end && !closed.aborted) {
      setLeft(Math.ceil((end - Date.now()) / 1000));
      await new Promise((done) => setTimeout(done, Math.min(250, end - Date.now())));
    }
    setLeft(null);
  };
  const run = async (/** @type {AbortSignal} */ closed) => {
    await startMaintenance(node, ID, DRAINED);
    await wait(closed);
    /** @type {import("../../parts/status.js").Check[]} */
    const checks = await get(url`/v1/health/node/${node}`);
    if (closed.aborted) return notify(`${ID} stays registered and drained.`);
    if (!checks.some((check) => check.ServiceID === ID && isMaintenance(check)))
      throw new Error(`${ID} was put back into use or deregistered during the drain.`);
    await deregister(entry);
    notify(`${ID} is drained and deregistered.`);
    go(link`services/${name}`);
  };
  return html`<${Action} label="Drain" confirm="Drain and deregister" title="Drain ${ID}?" danger run=${run}>
    ${
      left === null
        ? html`<p>New calls go to other instances at once. Calls in flight may take the time below, then the instance is deregistered. The application itself keeps running.</p>
          <p>If it registers again within a day, it is listed as drained until you end its maintenance.</p>
          <label class="field">
            <span>Time for calls in flight, in seconds</span>
            <input type="number" min="0" max="3600" required value=${seconds} onInput=${(/** @type {{ currentTarget: HTMLInputElement }} */ event) => setSeconds(event.currentTarget.valueAsNumber)} />
          </label>`
        : html`<p role="status"><strong>${left} s left.</strong> If you cancel or leave this page, the instance stays registered and drained.</p>`
    }
  <//>`;
}
