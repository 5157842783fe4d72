// @ts-check
// The dialog that starts or prepares a release.

import { url, write } from "../../lib/api.js";
import { html, useState } from "../../lib/ui.js";
import { Action } from "../../parts/action.js";
import { Field } from "./rule-forms.js";

/** @typedef {{ currentTarget: HTMLInputElement }} Changed */

const SELECTORS = /** @type {const} */ (["Version", "Tag", "Filter"]);
const EMPTY = { by: "Version", value: "", steps: "1, 5, 25, 50, 100", time: "1m", changed: "", hold: false, prepare: false };

/** The instances of a prepared release, or else those with the version that appeared last. @param {Parameters<typeof StartRelease>[0]} props */
function propose({ instances, release }) {
  const by = release?.Current.State === "prepared" && SELECTORS.find((key) => release.Plan[key]);
  if (by) return { by, value: release.Plan[by] };
  const oldestFirst = instances.toSorted((a, b) => a.Service.CreateIndex - b.Service.CreateIndex);
  const versions = [...new Set(oldestFirst.map(({ Service }) => Service.Meta?.version))];
  return { value: versions.slice(1).at(-1) ?? "" };
}

/** @param {{ name: string, instances: import("./service.js").Entry[], release?: import("./release.js").Report }} props */
export function StartRelease(props) {
  const [form, setForm] = useState(EMPTY);
  const set = (/** @type {string} */ field) => (/** @type {unknown} */ value) => setForm({ ...form, [field]: value });
  const option = (/** @type {"hold" | "prepare"} */ field, /** @type {string} */ label) =>
    html`<label class="check">
      <input type="checkbox" checked=${form[field]} onChange=${(/** @type {Changed} */ event) => set(field)(event.currentTarget.checked)} />
      <span>${label}</span>
    </label>`;
  const plan = { [form.by]: form.value, Steps: form.steps.match(/\d+/g)?.map(Number) ?? [], StepTime: form.time, Hold: form.hold };
  const changed = form.changed.split(",").filter((route) => route.trim());
  const query = form.prepare ? "prepare" : String(new URLSearchParams(changed.map((route) => ["changed-route", route])));
  return html`<${Action}
    label="Start a release"
    title="Release a new version of ${props.name}"
    confirm=${form.prepare ? "Prepare" : "Start"}
    reset=${() => setForm({ ...EMPTY, ...propose(props) })}
    run=${() => write(url`/v1/release/${props.name}` + (query && `?${query}`), plan)}
  >
    <p>The new instances get a growing share of the calls. If they fail more often, crash, are slower or harm other services, they get none.</p>
    <div class="form-row">
      <label class="field">
        <span>New instances by</span>
        <select value=${form.by} onChange=${(/** @type {Changed} */ event) => set("by")(event.currentTarget.value)}>
          ${SELECTORS.map((key) => html`<option value=${key}>${key.toLowerCase()}</option>`)}
        </select>
      </label>
      <${Field} label=${form.by} required value=${form.value} change=${set("value")} />
    </div>
    <div class="form-row">
      <${Field} label="Steps, in percent" required pattern="[0-9, ]+" value=${form.steps} change=${set("steps")} />
      <${Field} label="Minimum time of a step" required value=${form.time} change=${set("time")} />
    </div>
    ${!form.prepare && html`<${Field} label="Routes that are meant to change, such as GET /old, /v1/**" value=${form.changed} change=${set("changed")} />`}
    ${option("hold", "Hold a worse version at its share instead of going back")}
    ${option("prepare", "Only keep calls away from the new instances for now")}
    <p class="soft">A service without a protocol is treated as HTTP. Callers by DNS follow no percentages.</p>
  <//>`;
}
