import type { Locator } from "@playwright/test";
import { expect, test } from "./support/test";
import { User } from "./support/User";
import { completeWorkflow } from "./support/workflow";

test.use({ viewport: { width: 360, height: 740 }, hasTouch: true });

class PhoneUser extends User {
  override async activate(element: Locator) {
    await expect(element).toBeVisible();
    await expect.poll(() => this.#tooWide()).toEqual([]);
    await element.tap();
  }

  override async openScreen(name: string) {
    await this.activate(this.page.getByRole("button", { name: "Menu" }));
    await super.openScreen(name);
  }

  /** Returns the parts of the page that would have to be scrolled sideways. */
  #tooWide(): Promise<string[]> {
    return this.page
      .locator("html, main, dialog")
      .evaluateAll((nodes) =>
        nodes.filter((node) => node.scrollWidth > node.clientWidth).map((node) => node.tagName),
      );
  }
}

test("the workflow succeeds at 360 px", ({ page }) => completeWorkflow(new PhoneUser(page)));
