import { test as base, expect } from "@playwright/test";
import { User } from "./User";

export { expect };

/** Every test fails if the page throws, opens an alert, breaks its security policy or reloads. */
export const test = base.extend<{ user: User }>({
  page: async ({ page }, use) => {
    const incidents: string[] = [];
    let loads = 0;
    page.on("load", () => loads++);
    page.on("pageerror", (error) => incidents.push(error.stack ?? error.message));
    page.on("dialog", (dialog) => {
      incidents.push(`alert: ${dialog.message()}`);
      return dialog.dismiss();
    });
    page.on("console", (message) => {
      if (message.text().includes("Content Security Policy")) incidents.push(message.text());
    });
    await use(page);
    expect({ incidents, loads }).toEqual({ incidents: [], loads: 1 });
  },
  user: ({ page }, use) => use(new User(page)),
});
