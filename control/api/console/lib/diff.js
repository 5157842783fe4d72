// @ts-check
// Differences between texts by line, and the merge of two changes of one text.

/** @typedef {{ from: number, to: number, lines: string[] }} Hunk lines `from` to `to` of the old text are replaced */

/** The most pairs of lines that are compared; beyond it, the whole different part counts as replaced. */
const PAIRS_MAX = 4_000_000;

/** @param {string} text */
const split = (text) => text.split("\n");

/**
 * The smallest set of hunks that leads from one text to the other.
 * @param {string[]} old
 * @param {string[]} now
 * @returns {Hunk[]}
 */
function hunks(old, now) {
  let start = 0;
  while (start < old.length && start < now.length && old[start] === now[start]) start++;
  let end = 0;
  while (end < old.length - start && end < now.length - start && old.at(-1 - end) === now.at(-1 - end)) end++;
  const a = old.slice(start, old.length - end);
  const b = now.slice(start, now.length - end);
  if (!a.length && !b.length) return [];
  if (a.length * b.length > PAIRS_MAX) return [{ from: start, to: start + a.length, lines: b }];

  // The length of the longest common subsequence of the rests that begin at each pair of lines.
  const width = b.length + 1;
  const common = new Uint32Array((a.length + 1) * width);
  for (let i = a.length - 1; i >= 0; i--) {
    for (let j = b.length - 1; j >= 0; j--) {
      common[i * width + j] =
        a[i] === b[j] ? common[(i + 1) * width + j + 1] + 1 : Math.max(common[(i + 1) * width + j], common[i * width + j + 1]);
    }
  }
  /** @type {Hunk[]} */
  const found = [];
  let [i, j] = [0, 0];
  while (i < a.length || j < b.length) {
    if (i < a.length && j < b.length && a[i] === b[j]) {
      i++;
      j++;
      continue;
    }
    const hunk = { from: start + i, to: start + i, lines: /** @type {string[]} */ ([]) };
    while ((i < a.length || j < b.length) && !(i < a.length && j < b.length && a[i] === b[j])) {
      if (j >= b.length || (i < a.length && common[(i + 1) * width + j] >= common[i * width + j + 1])) i++;
      else hunk.lines.push(b[j++]);
    }
    hunk.to = start + i;
    found.push(hunk);
  }
  return found;
}

/** @typedef {{ old?: { number: number, text: string }, now?: { number: number, text: string }, same: boolean }} Pair */

/**
 * The lines of both texts side by side.
 * @param {string} before
 * @param {string} after
 * @returns {Pair[]}
 */
export function pairs(before, after) {
  const old = split(before);
  /** @type {Pair[]} */
  const all = [];
  let [i, j] = [0, 0];
  const same = (/** @type {number} */ until) => {
    for (; i < until; i++, j++) {
      all.push({ old: { number: i + 1, text: old[i] }, now: { number: j + 1, text: old[i] }, same: true });
    }
  };
  for (const { from, to, lines } of hunks(old, split(after))) {
    same(from);
    for (let at = 0; at < Math.max(to - from, lines.length); at++) {
      all.push({
        old: i < to ? { number: i + 1, text: old[i++] } : undefined,
        now: at < lines.length ? { number: ++j, text: lines[at] } : undefined,
        same: false,
      });
    }
  }
  same(old.length);
  return all;
}

/**
 * Joins two changes of one text; `null` if both change the same lines, or neighbouring ones.
 * @param {string} base
 * @param {string} mine
 * @param {string} theirs
 */
export function merge(base, mine, theirs) {
  const old = split(base);
  const ours = hunks(old, split(mine));
  const others = hunks(old, split(theirs));
  const is = (/** @type {Hunk} */ a, /** @type {Hunk} */ b) =>
    a.from === b.from && a.to === b.to && a.lines.join("\n") === b.lines.join("\n");
  const added = others.filter((hunk) => !ours.some((own) => is(own, hunk)));
  if (added.some((hunk) => ours.some((own) => hunk.from <= own.to && own.from <= hunk.to))) return null;
  const all = [...ours, ...added].sort((a, b) => b.from - a.from);
  for (const { from, to, lines } of all) old.splice(from, to - from, ...lines);
  return old.join("\n");
}
