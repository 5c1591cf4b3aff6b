/** `tests/e2e/web/browser.rs` starts a cluster for each file of `e2e`, and sets the variables. */

import { execSync } from "node:child_process";
import { defineConfig } from "@playwright/test";

const stepTimeout = Number(process.env.TEST_TIMEOUT_MS ?? 30_000);

export default defineConfig({
  testDir: "e2e",
  reporter: "list",
  workers: 1,
  forbidOnly: true,
  timeout: 10 * stepTimeout,
  expect: { timeout: stepTimeout, toPass: { timeout: stepTimeout } },
  use: {
    baseURL: `http://${process.env.MEZZO_MASTER}`,
    actionTimeout: stepTimeout,
    screenshot: "only-on-failure",
    timezoneId: "UTC",
    contextOptions: { reducedMotion: "reduce" },
    launchOptions: {
      executablePath: execSync("command -v chromium", { encoding: "utf8" }).trim(),
      // An emulated GPU takes more processor time than the page.
      args: ["--disable-gpu", "--disable-software-rasterizer", "--no-proxy-server"],
    },
  },
});
