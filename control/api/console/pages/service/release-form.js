// @ts-check
// The dialog that starts or prepares a release.

import { url } from "../../lib/api.js";
import { html } from "../../lib/ui.js";
import { Action } from "../../parts/action.js";
import { conditionOn, lastRelease } from "./release.js";
import { Field } from "./rule-forms.js";

/** @typedef {{ currentTarget: HTMLInputElement }} Changed */
/** @typedef {import("../../lib/change.js").Change} Change */
/** @typedef {import("../../lib/change.js").Step} Step */

const SELECTORS = /** @type {const} */ (["Version", "Tag", "Filter"]);
const EMPTY = { by: "Version", value: "", steps: "1, 5, 25, 50, 100", time: "1m", changed: "", hold: false, prepare: false };

/** The plan of a release that is prepared. @param {any} last */
const preparedPlan = (last) => (last?.Current.State === "prepared" ? last.Plan : null);

/** A prepared release, or else the instances with the version that appeared last. @param {import("./service.js").Entry[]} instances @param {unknown} last */
function propose(instances, last) {
  const plan = preparedPlan(last);
  if (plan) {
    const by = SELECTORS.find((key) => plan[key]) ?? "Version";
    return { ...EMPTY, by, value: plan[by], steps: plan.Steps.join(", "), time: plan.StepTime, hold: plan.Hold };
  }
  const oldestFirst = instances.toSorted((a, b) => a.Service.CreateIndex - b.Service.CreateIndex);
  const versions = [...new Set(oldestFirst.map(({ Service }) => Service.Meta?.version))];
  return { ...EMPTY, value: versions.slice(1).at(-1) ?? "" };
}

/** @param {{ name: string, instances: import("./service.js").Entry[] }} props */
export function StartRelease({ name, instances }) {
  const run = (/** @type {Step} */ { write, state, draft: form }) => {
    const Steps = form.steps.match(/\d+/g)?.map(Number) ?? [];
    const plan = {
      ...preparedPlan(state),
      Version: "",
      Tag: "",
      Filter: "",
      [form.by]: form.value,
      Steps,
      StepTime: form.time,
      Hold: form.hold,
    };
    const changed = form.changed.split(",").filter((/** @type {string} */ route) => route.trim());
    const query = form.prepare ? "&prepare" : changed.map((/** @type {string} */ route) => url`&changed-route=${route}`).join("");
    return write(url`/v1/release/${name}?` + conditionOn(state) + query, plan);
  };
  return html`<${Action}
    name="release-start"
    label="Start a release"
    title="Release a new version of ${name}"
    confirm=${(/** @type {Change} */ { draft }) => (draft.prepare ? "Prepare" : "Start")}
    ...${lastRelease(name)}
    fields=${(/** @type {unknown} */ last) => propose(instances, last)}
    run=${run}
  >
    ${(/** @type {Change} */ change) => html`<${Form} change=${change} />`}
  <//>`;
}

/** @param {{ change: Change }} props */
function Form({ change }) {
  const form = change.draft;
  const prepared = preparedPlan(change.state);
  const set = (/** @type {string} */ field) => (/** @type {unknown} */ value) => change.set({ [field]: value });
  const option = (/** @type {"hold" | "prepare"} */ field, /** @type {string} */ label) =>
    html`<label class="check">
      <input type="checkbox" checked=${form[field]} onChange=${(/** @type {Changed} */ event) => set(field)(event.currentTarget.checked)} />
      <span>${label}</span>
    </label>`;
  return html`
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
    ${prepared && html`<p>The prepared limits stay: ${prepared.MaxErrors} % more errors, ${prepared.MaxSlowdown} times slower, ${prepared.StepCalls} calls, ${prepared.WarmUp} to warm up${prepared.Deadline !== "0s" && `, a deadline of ${prepared.Deadline}`}.</p>`}
    <p class="soft">A service without a protocol is treated as HTTP. Callers by DNS follow no percentages.</p>`;
}
