// @ts-check
// Data that changes without a hint, such as how far servers lag behind: read again and again while it is on screen.

import { isFiltered, read } from "./api.js";
import { connection, isTransient, NOTHING, onChange, paused } from "./live.js";
import { useEffect, useState } from "./ui.js";

/** The usual pause between two reads, in milliseconds. */
const PAUSE = 2000;

/**
 * @param {string | null} path `null` reads nothing
 * @returns {import("./live.js").Data}
 */
export function usePolled(path, pause = PAUSE) {
  const [last, setLast] = useState({ path, data: NOTHING });
  useEffect(() => {
    if (path === null) return;
    let [timer, data, abort] = [0, NOTHING, new AbortController()];
    const cancel = () => {
      clearTimeout(timer);
      abort.abort();
    };
    const poll = async () => {
      cancel();
      const { signal } = (abort = new AbortController());
      if (data === NOTHING || (connection.peek().state !== "away" && !paused.peek() && !document.hidden)) {
        try {
          const answer = await read(path, signal);
          data = { value: JSON.parse(answer.text), error: null, at: Date.now(), filtered: isFiltered(answer), index: 0 };
        } catch (error) {
          if (signal.aborted) return;
          data = { ...data, value: isTransient(error) ? data.value : undefined, error: /** @type {Error} */ (error) };
        }
        setLast({ path, data });
      }
      timer = setTimeout(poll, pause);
    };
    poll();
    // After an action, everything on screen is read at once.
    const stop = onChange((topics) => topics.some(([kind]) => kind === "all" || kind === "leader") && poll());
    return () => {
      stop();
      cancel();
    };
  }, [path]);
  return last.path === path ? last.data : NOTHING;
}
