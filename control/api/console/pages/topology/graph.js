// @ts-check
// The picture of the calls: a button for each service, over lines that the table has in words.

import { html, useLayoutEffect, useRef, useState } from "../../lib/ui.js";
import { edgeKey, figure, latency, OUTSIDE, Success, toneOf } from "../../parts/traffic.js";
import { BOX, layout } from "./layout.js";

/** @typedef {import("../../parts/traffic.js").Edge} Edge */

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

/** @param {{ edges: Edge[], services: Edge[], focus: string, choose: (name: string) => void }} props */
export function Graph({ edges, services, focus, choose }) {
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
            const calls = services.find(({ Service }) => Service === name);
            const style = { left: `${x}px`, top: `${y - BOX.height / 2}px`, width: `${BOX.width}px`, height: `${BOX.height}px` };
            return html`<button key=${name} type="button" class=${toneOf(calls?.ErrorShare ?? 0) || (calls?.Ejected ? "warning" : "")} style=${style} aria-pressed=${name === focus} onClick=${() => choose(name === focus ? "" : name)}>
            <strong title=${name}>${name}</strong>${calls && html`<span class="rate"><${Success} of=${calls} /><span class="hidden"> success</span></span>`}
            <small>${calls ? details(calls) : name === OUTSIDE ? "Callers that do not report" : "No calls reported"}</small>
          </button>`;
          })}
      </div>
    </div>
    <figcaption class="soft">
      ${between.length > drawn.length && `The ${drawn.length} of ${between.length} lines with most errors and calls. `}Percentages are success rates. Thicker lines carry more calls. Press a service to see only its calls.
    </figcaption>
  </figure>`;
}
