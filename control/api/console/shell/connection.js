// @ts-check
// Whether the data on the page is current: in the top bar, and as a banner while the server is away.

import { remote } from "../lib/api.js";
import { duration, time } from "../lib/format.js";
import { connection, paused, useData } from "../lib/live.js";
import { html, useEffect, useRef, useState } from "../lib/ui.js";
import { Icon } from "../parts/icon.js";
import { notify } from "../parts/notice.js";

/** An election may be over before the banner appears. */
function useLeaderNotice() {
  const { value: address } = useData("/v1/status/leader", [["leader"]]);
  const known = useRef("");
  useEffect(() => {
    if (!address) return;
    if (known.current && known.current !== address) notify(`The cluster has a new leader at ${address}.`);
    known.current = address;
  }, [address]);
}

export function Connection() {
  const { state, since, leader } = connection.value;
  const [, tick] = useState(0);
  useEffect(() => {
    if (state !== "away" && leader) return;
    const timer = setInterval(() => tick((now) => now + 1), 1000);
    return () => clearInterval(timer);
  }, [state, leader]);
  useLeaderNotice();
  const silent = `${remote.value ? `The datacenter ${remote.value}` : "The server"} does not answer.`;
  const held = paused.value;
  const [icon, word, tone] =
    state === "away"
      ? ["critical", "No connection", "critical"]
      : state === "refused"
        ? ["lock", "No access", "warning"]
        : state === "connecting"
          ? ["none", "Connecting", "none"]
          : held
            ? ["pause", "Paused", "none"]
            : leader
              ? ["passing", "Live", "passing"]
              : ["warning", "No leader", "warning"];
  return html`
    <button
      type="button"
      class="connection status ${tone}"
      aria-pressed=${held}
      title=${held ? "Updates are held back. Press to go on." : "Press to hold updates back."}
      onClick=${() => (paused.value = !held)}
    >
      <${Icon} name=${icon} /><span>${word}</span>
    </button>
    <div class="hidden" role="status">${state === "away" ? `${silent} The page shows old data.` : leader ? "" : "There is no leader."}</div>
    ${
      state === "away" &&
      html`<div class="banner critical">
      <${Icon} name="critical" />
      <span>${silent} This is the data of ${time(since)}, ${duration(Date.now() - since)} ago.</span>
    </div>`
    }
    ${state === "live" && !leader && html`<div class="banner warning"><${Icon} name="warning" /><span>The server has no contact with a leader, so changes fail. This is the data of ${time(since)}, ${duration(Date.now() - since)} ago.</span></div>`}
  `;
}
