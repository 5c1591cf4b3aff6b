import type { Locator } from "@playwright/test";
import { SCREENS } from "../src/shell/navigation";
import { expect, test } from "./support/test";
import { User } from "./support/User";
import { completeWorkflow } from "./support/workflow";

/** More than the number of controls on any screen of the workflow. */
const PRESSES_MAX = 100;

class KeyboardUser extends User {
  override async activate(element: Locator) {
    await this.#reach(element, "Tab");
    await this.page.keyboard.press("Enter");
  }

  override async type(field: Locator, text: string) {
    await this.#reach(field, "Tab");
    await this.page.keyboard.press("Control+A");
    await this.page.keyboard.type(text);
  }

  override async openScreen(name: string) {
    const keys = SCREENS.find(({ label }) => label === name)?.keys ?? "";
    await this.page.keyboard.type(keys.replace(" ", ""));
  }

  override async openRow(table: string, text?: string) {
    await this.#reach(this.rows(table, text).getByRole("link").first(), "j");
    await this.page.keyboard.press("Enter");
  }

  override async openLogs() {
    await this.page.keyboard.press("l");
  }

  async #reach(element: Locator, key: string) {
    const hasFocus = () => element.evaluate((node) => node.matches(":focus-visible"));
    for (let presses = 0; !(await hasFocus()); presses++) {
      expect(presses, `${key} should reach ${element}`).toBeLessThan(PRESSES_MAX);
      await this.page.keyboard.press(key);
    }
  }
}

test("the workflow succeeds with a keyboard", ({ page }) =>
  completeWorkflow(new KeyboardUser(page)));
