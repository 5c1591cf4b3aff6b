import type { Page } from "@playwright/test";
import { askHarness, startProxy } from "./support/cluster";
import { expect, test } from "./support/test";

const { TEST_DEVELOPER, TEST_ADMINISTRATOR, TEST_CI_TOKEN = "" } = process.env;

/** Returns a function that gives all that the page has received. */
function recordMessages(page: Page): () => string {
  const messages: string[] = [];
  page.on("websocket", (socket) =>
    socket.on("framereceived", ({ payload }) => messages.push(String(payload))),
  );
  return () => messages.join("\n");
}

function expectNoSecrets(received: string) {
  expect(received).toContain('"deploy"');
  expect(received).not.toContain(TEST_CI_TOKEN);
  expect(received).not.toMatch(/PRIVATE KEY|"keys":\["[0-9a-f]{64}/);
}

test("a developer sees her own routes, backups and logins", async ({ page, user }) => {
  const received = recordMessages(page);
  const proxy = await startProxy(TEST_DEVELOPER);
  try {
    await page.goto(proxy.link);
    await user.openRow("Latest apps", "/shop/web");
    await expect(user.rows("Instances")).toContainText("web.0");

    await user.follow("Routes and certificates");
    await expect(user.rows("Routes")).toHaveText(/shop.example.org.*Ready\/shop\/web1$/);
    await expect(user.rows("Certificates")).toHaveText(
      /Validrcgen self signed certSecret tls@1in /,
    );
    await user.openRow("Routes");

    await user.follow("All backups");
    await expect(user.rows("Apps and projects")).toHaveText(/of \/shop\/webNo schedule.*Never/);
    await expect(user.main).toContainText(/no schedule; .*has no image/);
    await expect(user.rows("Storage")).toHaveText("shopMissing");
    await expect(user.main).toContainText("No service has backups");
    await expect(user.main).toContainText("Only users who may view the apps of all roles");
    await expect(user.main.getByRole("alert")).toHaveCount(0);

    await user.openScreen("Volumes");
    await expect(user.rows("Volumes", "data[0] of /shop/web")).toBeVisible();

    await user.openScreen("Users");
    await expect(user.main).toContainText(/developerRolesshop.*Only administrators see/);
    await expect(user.rows("CI logins")).toHaveText(/^deployannExpiring.*in 1 d$/);
    await expect(user.rows("Computers")).toHaveText(/^ann/);

    expectNoSecrets(received());
    expect(received()).not.toMatch(/bank|vault|olga|audit/);
  } finally {
    proxy.stop();
  }
});

test("an administrator sees all roles, and nothing green during a silence", async ({
  page,
  user,
}) => {
  const received = recordMessages(page);
  const proxy = await startProxy(TEST_ADMINISTRATOR);
  try {
    await page.goto(proxy.link);
    await user.openScreen("Users");
    await expect(user.rows("Users")).toHaveText([
      /^admin/,
      /^anndevelopershopnobody11/,
      /^olgaadminAll11/,
    ]);
    await expect(user.rows("CI logins")).toHaveText([/^deployann/, /^auditolgaValid/]);

    await user.openScreen("Backups");
    await expect(user.rows("Apps and projects")).toHaveCount(2);
    await expect(user.main).toContainText("The masters' state has no backup");

    await user.openScreen("Routes");
    await expect(user.rows("Routes")).toHaveText([/bank.example.org.*Failed/, /Ready/]);
    await expect(user.rows("Certificates", "bank")).toContainText("Missing");
    await expect(user.main.getByRole("alert").first()).toContainText(/bank.example.org.*ACME/);
    await expect(user.rows("Routers")).toContainText("Connected");
    expectNoSecrets(received());

    askHarness("freeze the scheduler");
    try {
      await expect(user.main).toContainText("Could not load this view");
      await expect(user.main.locator("[data-tone=good]")).toHaveCount(0);
    } finally {
      askHarness("thaw the scheduler");
    }
    await expect(user.rows("Routes", "shop")).toContainText("Ready");
  } finally {
    proxy.stop();
  }
});
