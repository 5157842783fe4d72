// @ts-check
// The last hour of a service or of one instance: success rate, calls and latency, with deployments and rule changes.

import { url } from "../../lib/api.js";
import { byName, count, time } from "../../lib/format.js";
import { usePolled } from "../../lib/poll.js";
import { link } from "../../lib/router.js";
import { html, useState } from "../../lib/ui.js";
import { Chart, roundUp } from "../../parts/chart.js";
import { figure, latency, Success, successRate } from "../../parts/traffic.js";
import { useMarks } from "./marks.js";

/** @typedef {import("../../parts/chart.js").Values} Values */
/** @typedef {{ Rate: number[], ErrorShare: Values, LatencyMs: Values }} Lines */
/** @typedef {Lines & { ID: string, Node: string }} InstanceLines */
/** @typedef {{ StartMs: number, StepMs: number, ShortenedBy: "leader" | "memory" | null, Total: Lines, Instances: InstanceLines[], Omitted: number }} Report */
/** @typedef {InstanceLines & { key: string, style: string }} Series */

/** @param {{ name: string, instance?: { id: string, node: string } }} props */
export function Timeline({ name, instance }) {
  const selection = instance ? url`&instance=${instance.id}&node=${instance.node}` : "";
  const { value, error, filtered } = usePolled(url`/v1/traffic/timeline?service=${name}` + selection, 5000);
  /** @type {Report | undefined} */
  const report = value;
  const all = instance ? report?.Instances[0] : report?.Total;
  const hasCalls = all?.ErrorShare.some((share) => share !== null);
  const notes = [
    error ? `The last hour cannot be read: ${error.message}` : !report && "Reading the last hour …",
    report && !hasCalls && "No calls to chart. Those that SDKs and sidecars make and serve appear here within half a minute.",
    report?.ShortenedBy === "leader" &&
      report.Total.Rate.length &&
      `Data since ${time(report.StartMs)}, when this leader got its first report.`,
    report?.ShortenedBy === "memory" &&
      `Data since ${time(report.StartMs)}: the leader dropped older data to stay within its memory limit.`,
    report?.Omitted &&
      `These are the instances with the most errors, then the slowest; ${report.Omitted} more have charts on their own pages.`,
    filtered && "Callers and nodes that the token may not read are left out.",
  ].filter(Boolean);
  return html`<section class="card stack timeline" aria-label="Last hour">
    ${hasCalls && html`<${Charts} name=${name} report=${report} all=${all} />`}
    ${notes.length > 0 && html`<p class="soft">${notes.join(" ")}</p>`}
  </section>`;
}

/** @param {Lines} lines @param {number} step */
const ratesAt = ({ Rate, ErrorShare }, step) => ({ Rate: Rate[step], ErrorShare: ErrorShare[step] ?? 0 });

/** @param {{ name: string, report: Report, all: Lines }} props */
function Charts({ name, report: { StartMs, StepMs, Total, Instances }, all }) {
  const [cursor, setCursor] = useState(/** @type {number | null} */ (null));
  const [highlighted, highlight] = useState("");
  const { marks, error } = useMarks(name, StartMs);
  const steps = all.Rate.length;
  const [step, span] = [Math.min(cursor ?? steps, steps - 1), steps * StepMs];
  // By name, so that colours stay when the ranking changes.
  /** @type {Series[]} */
  const series = Instances.map((lines) => ({ ...lines, key: `${lines.ID} ${lines.Node}` }))
    .sort((a, b) => byName(a.key, b.key))
    .map((lines, at) => ({ ...lines, style: `series-${at}` }));
  if (all === Total) series.push({ ...Total, ID: "", Node: "", key: "total", style: "total" });
  const lines = (/** @type {(lines: Lines) => Values} */ values) =>
    series.map((one) => ({
      key: one.key,
      style: highlighted && highlighted !== one.key ? `${one.style} faint` : one.style,
      values: values(one),
    }));
  const highest = (/** @type {keyof Lines} */ field) => Math.max(...series.flatMap((one) => one[field]).map(Number));
  const shared = {
    steps,
    cursor: cursor === null ? null : step,
    point: setCursor,
    marks: marks.map(({ time, kind }) => ({ at: Math.min(1, (time - StartMs) / span), kind })),
    times: [0, 0.5, 1].map((at) =>
      new Date(StartMs + at * span).toLocaleTimeString([], { timeStyle: span < 180_000 ? "medium" : "short" }),
    ),
  };
  return html`<div class="charts">
      <${Chart} ...${shared} title="Success rate" unit=" %" reading=${successRate(ratesAt(all, step)) || "–"}
        range=${[100 - roundUp(Math.max(1, 100 * highest("ErrorShare"))), 100]} lines=${lines(({ ErrorShare }) => ErrorShare.map((share) => (share === null ? null : 100 - 100 * share)))} />
      <${Chart} ...${shared} title="Calls per second" unit="" reading=${figure(all.Rate[step])} range=${[0, roundUp(highest("Rate"))]} lines=${lines(({ Rate }) => Rate)} />
      <${Chart} ...${shared} title="Mean latency" unit=" ms" reading=${latency(all.LatencyMs[step])} range=${[0, roundUp(highest("LatencyMs"))]} lines=${lines(({ LatencyMs }) => LatencyMs)} />
    </div>
    <div class="columns">
      <${Legend} name=${name} series=${series} step=${step} moment=${StartMs + (step + 1) * StepMs} highlight=${highlight} />
      <${Marks} marks=${marks} error=${error} />
    </div>`;
}

/** @param {{ name: string, series: Series[], step: number, moment: number, highlight: (key: string) => void }} props */
function Legend({ name, series, step, moment, highlight }) {
  const label = (/** @type {Series} */ { ID, Node }) => (series.filter((other) => other.ID === ID).length > 1 ? `${ID} on ${Node}` : ID);
  return html`<table class="plain legend" aria-label="Lines" onMouseLeave=${() => highlight("")} onFocusOut=${() => highlight("")}>
    <thead><tr>${[`At ${time(moment)}`, "Success", "Calls/s", "Latency"].map((text) => html`<th scope="col">${text}</th>`)}</tr></thead>
    <tbody>
      ${series.map(
        (one) => html`<tr key=${one.key} onMouseEnter=${() => highlight(one.key)} onFocusIn=${() => highlight(one.key)}>
          <th scope="row"><span class="swatch ${one.style}"></span>${one.ID ? html`<a href=${link`services/${name}/instances/${one.Node}/${one.ID}`}>${label(one)}</a>` : "All calls"}</th>
          <td><${Success} of=${ratesAt(one, step)} /></td><td>${figure(one.Rate[step])}</td><td>${latency(one.LatencyMs[step])}</td>
        </tr>`,
      )}
    </tbody>
  </table>`;
}

/** @param {{ marks: import("./marks.js").Mark[], error?: Error | null }} props */
function Marks({ marks, error }) {
  const number = (/** @type {string} */ wanted) => marks.filter(({ kind }) => kind === wanted).length;
  return html`<div class="marks">
    <p class="soft"><span class="mark deployment">${count(number("deployment"), "deployment")}</span><span class="mark rule">${count(number("rule"), "rule change")}</span></p>
    ${
      marks.length > 0 &&
      html`<ul tabindex="0" aria-label="Deployments and rule changes">
      ${marks.map((mark) => html`<li><span class="soft mark ${mark.kind}">${time(mark.time)}</span><span>${mark.text}</span></li>`)}
    </ul>`
    }
    ${error && html`<p class="soft">Some may be missing: ${error.message}</p>`}
  </div>`;
}
