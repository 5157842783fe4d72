// @ts-check
// "May this token do that?": answered by the server for any token.

import { send, url } from "../../lib/api.js";
import { onChange } from "../../lib/live.js";
import { html, useEffect, useState } from "../../lib/ui.js";
import { StatusBadge } from "../../parts/status.js";

/** The resources with the words for their names; those without have none. */
const RESOURCES = {
  key: "Key",
  service: "Service",
  node: "Node",
  session: "Node of the session",
  event: "Event",
  query: "Prepared query",
  intention: "Called service",
  agent: "Node of the agent",
  operator: "",
  acl: "",
  keyring: "",
  mesh: "",
  peering: "",
};

/** @typedef {keyof typeof RESOURCES} Resource */

/** @param {{ accessor: string }} props */
export function May({ accessor }) {
  const [question, setQuestion] = useState({ Resource: /** @type {Resource} */ ("key"), Segment: "", Access: "read" });
  const [answer, setAnswer] = useState(/** @type {boolean | string | null} */ (null));
  useEffect(() => {
    const abort = new AbortController();
    const ask = async () => {
      try {
        const response = await send("POST", url`/v1/internal/acl/authorize?accessor=${accessor}`, {
          body: [question],
          signal: abort.signal,
        });
        setAnswer((await response.json())[0].Allow);
      } catch (error) {
        if (!abort.signal.aborted) setAnswer(/** @type {Error} */ (error).message);
      }
    };
    const timer = setTimeout(ask, 150);
    const stop = onChange((topics) => topics.some(([kind]) => kind === "acl" || kind === "all") && ask());
    return () => {
      clearTimeout(timer);
      stop();
      abort.abort();
    };
  }, [accessor, question]);
  const change =
    (/** @type {string} */ field) =>
    (/** @type {{ currentTarget: HTMLInputElement | HTMLSelectElement }} */ { currentTarget }) =>
      setQuestion({ ...question, [field]: currentTarget.value });
  const named = RESOURCES[question.Resource];
  return html`<section class="card">
    <h2>May this token …?</h2>
    <div class="tools">
      <label class="field"><span>Do</span>
        <select value=${question.Access} onChange=${change("Access")}><option value="read">Read</option><option value="list">List</option><option value="write">Change</option></select>
      </label>
      <label class="field"><span>Resource</span>
        <select value=${question.Resource} onChange=${change("Resource")}>${Object.keys(RESOURCES).map((key) => html`<option key=${key} value=${key}>${key}</option>`)}</select>
      </label>
      ${named && html`<label class="field"><span>${named}</span><input value=${question.Segment} autocomplete="off" spellcheck=${false} onInput=${change("Segment")} /></label>`}
      <output class="answer" aria-live="polite">
        ${typeof answer === "boolean" ? html`<${StatusBadge} status=${answer ? "passing" : "critical"}>${answer ? "Yes, it may" : "No, it may not"}<//>` : answer}
      </output>
    </div>
  </section>`;
}
