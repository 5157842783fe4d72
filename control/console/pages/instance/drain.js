// @ts-check
// Drains an instance: callers leave it first, then it is deregistered.

import { go, link } from "../../lib/router.js";
import { html, useState } from "../../lib/ui.js";
import { Action } from "../../parts/action.js";
import { notify } from "../../parts/notice.js";
import { AfterRemoval, deregister, setMaintenance } from "./actions.js";

/** @param {{ entry: import("../service/service.js").Entry, keeper: import("./keeper.js").Keeper }} props */
export function Drain({ entry, keeper }) {
  const [seconds, setSeconds] = useState(30);
  const [left, setLeft] = useState(/** @type {number | null} */ (null));
  const { ID, Service: name } = entry.Service;
  const run = async () => {
    await setMaintenance(entry, true, `Draining, then deregistered after ${seconds} s`);
    const end = Date.now() + seconds * 1000;
    while (Date.now() < end) {
      setLeft(Math.ceil((end - Date.now()) / 1000));
      await new Promise((done) => setTimeout(done, Math.min(1000, end - Date.now())));
    }
    await deregister(entry);
    notify(`${ID} is drained and deregistered.`);
    go(link`services/${name}`);
  };
  return html`<${Action} label="Drain" confirm="Drain and deregister" title="Drain ${ID}?" danger run=${run}>
    ${left === null
      ? html`<p>New calls go to other instances at once. Calls in flight may take the time below, then the instance is deregistered. The application itself keeps running.</p>
          <${AfterRemoval} entry=${entry} keeper=${keeper} />
          <label class="field">
            <span>Time for calls in flight, in seconds</span>
            <input type="number" min="0" max="3600" required value=${seconds} onInput=${(/** @type {{ currentTarget: HTMLInputElement }} */ event) => setSeconds(event.currentTarget.valueAsNumber)} />
          </label>`
      : html`<p role="status"><strong>${left} s left.</strong> Keep this page open. If you close it, the instance stays in maintenance and registered.</p>`}
  <//>`;
}
