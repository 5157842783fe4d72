// @ts-check
// The releases that steer calls, for the overview and the list of services.

import { usePolled } from "../lib/poll.js";
import { link } from "../lib/router.js";
import { html } from "../lib/ui.js";
import { StatusBadge } from "../parts/status.js";
import { stateOf, toneOf } from "./service/release.js";

/** @typedef {import("./service/release.js").Report} Report */

/** @returns {{ releases?: Report[], error: Error | null }} */
export function useReleases() {
  const { value, error } = usePolled("/v1/release/", 5000);
  return { releases: value, error };
}

/** @param {{ release: Report }} props */
export function ReleaseBadge({ release: { Current } }) {
  const state = stateOf(Current);
  return html`<${StatusBadge} status=${toneOf(Current)}>${state[0].toUpperCase() + state.slice(1)}<//>`;
}

export function Releases() {
  const { releases, error } = useReleases();
  if (error && !releases) return html`<p class="note">The releases cannot be read: ${error.message}</p>`;
  if (!releases?.length) return null;
  return html`<section class="card" aria-label="Releases">
    <h2>Releases</h2>
    <ul class="releases">
      ${releases.map(
        (release) => html`<li key=${release.Service}>
          <${ReleaseBadge} release=${release} />
          <div>
            <a href=${link`services/${release.Service}`}>${release.Service}</a> <span>${release.Current.Label}</span>
            <p class="soft reason">${release.Waiting ? `Waiting for ${release.Waiting}` : release.Current.Reason}.</p>
          </div>
        </li>`,
      )}
    </ul>
  </section>`;
}
