// @ts-check
// The picture of the calls: a button for each service, over lines that the table has in words.

import { html, useLayoutEffect, useRef, useState } from "../../lib/ui.js";
import { isEdge } from "../../parts/edges.js";
import { edgeKey, figure, latency, OUTSIDE, Success, toneOf, total } from "../../parts/traffic.js";
import { BOX, layout } from "./layout.js";

/** @typedef {import("../../parts/traffic.js").Edge} Edge */
/** @typedef {import("../../parts/traffic.js").Traffic} Traffic */

/** More lines than these cannot be told apart. */
const LINES_MAX = 40;

/** A wide picture shrinks to fit, as long as its names stay legible. */
const ZOOM_MIN = 0.72;

/** The width of an element's content, as it changes. @param {{ current: HTMLElement | null }} element @param {boolean} isShown */
function useWidth(element, isShown) {
  const [width, setWidth] = useState(Infinity);
  useLayoutEffect(() => {
    const observer = new ResizeObserver(([{ contentRect }]) => requestAnimationFrame(() => setWidth(contentRect.width)));
    if (element.current) observer.observe(element.current);
    return () => observer.disconnect();
  }, [isShown]);
  return width;
}

/** The volume, and the ejections or else the latency. @param {Edge} calls */
const details = ({ Rate, Ejected, P99Ms, Connections }) =>
  `${figure(Rate)}/s${Connections ? ` · ${Connections.Open} open` : ""}${Ejected ? ` · ${Ejected} ejected` : P99Ms === null ? "" : ` · p99 ${latency(P99Ms)}`}`;

/**
 * What the box of a name says. One that only makes calls, as an edge does, shows those.
 * @param {string} name
 * @param {Traffic} traffic
 * @returns {{ calls?: import("../../parts/traffic.js").Rates & { Ejected?: number }, text: string }}
 */
function describe(name, traffic) {
  if (name === OUTSIDE) return { text: "Callers that do not report" };

  const received = traffic.Services.find(({ Service }) => Service === name);
  if (received) return { calls: received, text: details(received) };

  const made = total(traffic.Edges.filter(({ Caller }) => Caller === name));
  // The visitors of an edge get what it gets. Another caller may hide its failures, and should not look like their cause.
  return isEdge(traffic, name) ? { calls: made, text: `Edge · ${figure(made.Rate)}/s` } : { text: `Caller · ${figure(made.Rate)}/s` };
}

/** @param {{ edges: Edge[], traffic: Traffic, focus: string, choose: (name: string) => void }} props */
export function Graph({ edges, traffic, focus, choose }) {
  const between = edges.filter(({ Caller, Service }) => Caller !== Service);
  const frame = useRef(/** @type {HTMLElement | null} */ (null));
  const room = useWidth(frame, between.length > 0);
  if (!between.length) return null;
  const urgent = new Set(between.toSorted((a, b) => b.ErrorShare - a.ErrorShare || b.Rate - a.Rate).slice(0, LINES_MAX));
  const drawn = between.filter((edge) => urgent.has(edge));
  const { places, lines, width, height } = layout(drawn);
  const most = Math.max(1, ...drawn.map(({ Rate }) => Rate));
  const zoom = String(Math.max(ZOOM_MIN, Math.min(1, (room - 1) / width)));
  return html`<figure class="card topology">
    <div class="scroll" ref=${frame}>
      <div class="graph" style=${{ width: `${width}px`, height: `${height}px`, zoom }}>
        <svg width=${width} height=${height} aria-hidden="true">
          <marker id="arrow" markerUnits="userSpaceOnUse" markerWidth="9" markerHeight="12" refX="1" refY="6" orient="auto-start-reverse"><path d="M0 0l9 6-9 6z" /></marker>
          ${drawn.map((edge, at) => {
            const { path, back } = lines[at];
            return html`<path key=${edgeKey(edge)} class="${toneOf(edge.ErrorShare)} ${edge.Rate || edge.Connections?.Open ? "" : "idle"}" d=${path} stroke-width=${1 + 3 * Math.sqrt(edge.Rate / most)} ...${{ [back ? "marker-start" : "marker-end"]: "url(#arrow)" }} />`;
          })}
        </svg>
        ${[...places]
          .sort(([, a], [, b]) => a.x - b.x || a.y - b.y)
          .map(([name, { x, y }]) => {
            const { calls, text } = describe(name, traffic);
            const style = { left: `${x}px`, top: `${y - BOX.height / 2}px`, width: `${BOX.width}px`, height: `${BOX.height}px` };
            return html`<button key=${name} type="button" class=${toneOf(calls?.ErrorShare ?? 0) || (calls?.Ejected ? "warning" : "")} style=${style} aria-pressed=${name === focus} onClick=${() => choose(name === focus ? "" : name)}>
            <strong title=${name}>${name}</strong>${calls && html`<span class="rate"><${Success} of=${calls} /><span class="hidden"> success</span></span>`}
            <small>${text}</small>
          </button>`;
          })}
      </div>
    </div>
    <figcaption class="soft">
      ${between.length > drawn.length && `The ${drawn.length} of ${between.length} lines with most errors and calls. `}Percentages are success rates. Thicker lines carry more calls. Press a service to see only its calls.
    </figcaption>
  </figure>`;
}
