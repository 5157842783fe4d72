// Lets a script that is written for the mouse use only the keyboard: each element is reached with Tab and the arrow keys.

import assert from "node:assert/strict";

/** More keys than these to reach an element count as a failure. */
const KEYS_MAX = 300;

/** Runs in the page: the key that brings the focus closer to the control of an element, or that presses it. */
function nextKey(element) {
  if (!element.isConnected) return {};
  const control = element.closest("a, button, input, select, textarea, summary") ?? element.closest("label").control;
  const focus = document.activeElement;
  if (control === focus) return { press: control.matches("input") ? "Space" : "Enter" };
  if (control.closest("[role=tablist], .choice")?.contains(focus)) return { move: "ArrowRight" };
  return { move: focus.compareDocumentPosition(control) & Node.DOCUMENT_POSITION_PRECEDING ? "Shift+Tab" : "Tab" };
}

/** Replaces the actions of all locators. */
export function useKeyboard(page) {
  const reach = async (locator) => {
    // Waits until it is visible and enabled.
    await locator.and(page.locator(":not(:disabled)")).waitFor();
    // A sign of life for the harness.
    console.log(`reaching ${locator}`);
    let element = await locator.elementHandle();
    for (let keys = 0; keys < KEYS_MAX; keys++) {
      const { move, press } = await element.evaluate(nextKey);
      if (press) return press;
      if (move) await page.keyboard.press(move);
      else element = await locator.elementHandle();
    }
    assert.fail(`the keyboard does not reach ${locator}`);
  };
  async function click() {
    await page.keyboard.press(await reach(this));
  }
  Object.assign(Object.getPrototypeOf(page.locator("body")), {
    click,
    check: click,
    uncheck: click,
    async fill(text) {
      await reach(this);
      await page.keyboard.press("Control+a");
      await (text ? page.keyboard.insertText(text) : page.keyboard.press("Delete"));
    },
    async selectOption(value) {
      await reach(this);
      await page.keyboard.press("Home");
      const place = await this.evaluate((select, value) => [...select.options].findIndex((option) => option.value === value), value);
      for (let at = 0; at < place; at++) await page.keyboard.press("ArrowDown");
      assert.equal(await this.inputValue(), value);
    },
  });
}
