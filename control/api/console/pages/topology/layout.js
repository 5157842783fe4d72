// @ts-check
// Places services in columns, callers left of what they call, after Sugiyama: cycles are broken, an edge gets a place of its
// own in each column that it passes, and each column is ordered by the places of its callers. Rates do not count, so nothing moves.

/** The size of a service, in pixels. */
export const BOX = { width: 224, height: 72 };
const GAP = { x: 40, y: 20 };

/** @typedef {{ column: number, height: number, before: Place[], x: number, y: number }} Place `y` is the middle */

/**
 * @param {{ Caller: string, Service: string }[]} edges none from a service to itself
 * @returns {{ places: Map<string, Place>, lines: { path: string, back: boolean }[], width: number, height: number }} a line for each
 * edge; all run to the right, and `back` says that its calls do not
 */
export function layout(edges) {
  /** @type {Map<string, Place>} */
  const places = new Map();
  const open = new Set();
  const visit = (/** @type {string} */ name) => {
    let place = places.get(name);
    if (place) return place;
    places.set(name, (place = { column: 0, height: BOX.height, before: [], x: 0, y: 0 }));
    open.add(name);
    for (const { Caller, Service } of edges) {
      if (Service === name && !open.has(Caller)) place.column = Math.max(place.column, visit(Caller).column + 1);
    }
    open.delete(name);
    return place;
  };
  const chains = edges.map(({ Caller, Service }) => {
    const [to, from] = [visit(Service), visit(Caller)];
    const back = from.column > to.column;
    const [first, last] = back ? [to, from] : [from, to];
    const chain = [first];
    for (let column = first.column + 1; column < last.column; column++)
      chain.push({ column, height: 0, before: chain.slice(-1), x: 0, y: 0 });
    last.before.push(...chain.slice(-1));
    return { chain: [...chain, last], back };
  });

  /** @type {Place[][]} */
  const columns = [];
  for (const place of new Set(chains.flatMap(({ chain }) => chain))) (columns[place.column] ??= []).push(place);
  const heights = columns.map((column) => column.reduce((sum, { height }) => sum + height + GAP.y, 0));
  const height = Math.max(0, ...heights);
  const pull = (/** @type {Place} */ { before }) => before.reduce((sum, { y }) => sum + y / before.length, 0);
  columns.forEach((column, at) => {
    let top = (height - heights[at] + GAP.y) / 2;
    for (const place of column.sort((a, b) => pull(a) - pull(b))) {
      [place.x, place.y] = [at * (BOX.width + GAP.x), top + place.height / 2];
      top += place.height + GAP.y;
    }
  });

  const lines = chains.map(({ chain, back }) => {
    // Calls in both directions lie beside each other.
    const shift = back ? 16 : 0;
    const curves = chain
      .slice(1)
      .map(
        ({ x, y }, at) => `H${x - GAP.x + 8}C${x - GAP.x / 2} ${chain[at].y + shift} ${x - GAP.x / 2} ${y + shift} ${x - 8} ${y + shift}`,
      );
    return { path: `M${chain[0].x + BOX.width + (back ? 7 : 0)} ${chain[0].y + shift}${curves.join("")}${back ? "h8" : ""}`, back };
  });
  return { places, lines, width: columns.length * (BOX.width + GAP.x) - GAP.x, height };
}
