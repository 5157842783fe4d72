// @ts-check
// Short messages at the edge of the screen, read aloud by screen readers.

import { html, signal } from "../lib/ui.js";

/** @type {import("@preact/signals").Signal<{ id: number, text: string }[]>} */
const notices = signal([]);
let last = 0;

/** @param {string} text */
export function notify(text) {
  const id = ++last;
  notices.value = [...notices.value, { id, text }];
  setTimeout(() => (notices.value = notices.value.filter((notice) => notice.id !== id)), 5000);
}

export function Notices() {
  return html`<div class="notices" role="status">${notices.value.map(({ id, text }) => html`<div key=${id} class="notice">${text}</div>`)}</div>`;
}
