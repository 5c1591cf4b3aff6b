import { expect, type Locator, type Page } from "@playwright/test";

/** Operates the page with a mouse. Finds elements as a person does: by their role and name. */
export class User {
  readonly page: Page;
  readonly main: Locator;
  readonly dialog: Locator;
  readonly output: Locator;
  /** The lines of the output, without their times and labels. */
  readonly lines: Locator;
  /** The title of the screen, with the state and the actions of its subject. */
  readonly header: Locator;

  constructor(page: Page) {
    this.page = page;
    this.main = page.getByRole("main");
    this.dialog = page.getByRole("dialog");
    this.output = page.getByRole("log");
    this.lines = this.output.locator("samp");
    this.header = page.locator("header:has(h1)");
  }

  button(name: string, within = this.main): Locator {
    return within.getByRole("button", { name, exact: true });
  }

  field(label: string): Locator {
    // The text of a label includes the content of its text area, but the accessible name does not.
    const textbox = this.page.getByRole("textbox", { name: label, exact: true });
    return this.page
      .locator("input")
      .and(this.page.getByLabel(label, { exact: true }))
      .or(textbox);
  }

  rows(table: string, text?: string): Locator {
    const rows = this.main.getByRole("table", { name: table, exact: true }).locator("tbody tr");
    return rows.filter({ hasText: text });
  }

  items(list: string, text?: string): Locator {
    const items = this.main.getByRole("list", { name: list, exact: true }).getByRole("listitem");
    return items.filter({ hasText: text });
  }

  async activate(element: Locator) {
    await element.click();
  }

  async type(field: Locator, text: string) {
    await field.fill(text);
  }

  async fill(values: Record<string, string>) {
    for (const [label, text] of Object.entries(values)) await this.type(this.field(label), text);
  }

  async follow(name: string, within = this.main) {
    await this.activate(within.getByRole("link", { name, exact: true }));
  }

  async openScreen(name: string) {
    await this.follow(name, this.page.getByRole("navigation", { name: "Main" }));
  }

  async openRow(table: string, text?: string) {
    await this.activate(this.rows(table, text).getByRole("link").first());
  }

  async openLogs() {
    await this.follow("Logs");
  }

  /** Presses a button, fills in its dialog, and confirms. */
  async perform(action: string, values: Record<string, string> = {}, submit = action) {
    await this.activate(this.button(action));
    await this.fill(values);
    // Content that arrives late moves the buttons.
    await expect(this.dialog.locator("[aria-busy=true]")).toHaveCount(0);
    await this.activate(this.button(submit, this.dialog));
    await expect(this.dialog).toBeHidden();
  }

  async logIn(principal: string, secret = `${principal}-secret`) {
    await this.fill({ Principal: principal, Secret: secret });
    await this.activate(this.button("Log in"));
  }
}
