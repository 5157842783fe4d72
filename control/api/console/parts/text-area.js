// @ts-check
// A field for a stored text that keeps its line ends and its byte order mark.

import { describe, normalize, restore } from "../lib/line-ends.js";
import { html, useMemo, useState } from "../lib/ui.js";

/** @param {{ value: string, change: (value: string) => void }} props further ones are attributes of the element */
export function TextArea({ value, change, ...attributes }) {
  const [original] = useState(value);
  const kept = useMemo(() => describe(original), []);
  const input = (/** @type {{ currentTarget: HTMLTextAreaElement }} */ { currentTarget }) => change(restore(currentTarget.value, original));
  return html`<textarea class="value" spellcheck=${false} ...${attributes} value=${normalize(value)} onInput=${input}></textarea>
    ${kept && html`<small>Kept when you save: ${kept}.</small>`}`;
}
