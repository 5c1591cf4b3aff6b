import { deploy, loginLink, token } from "./support/cluster";
import { expect, test } from "./support/test";

test("a user sees and does only what the ACLs allow", async ({ page, user, request }) => {
  const cmd = "echo output of $USER; exec sleep 3600";
  const apps = [
    { id: "/bank/vault", user: "root", cmd },
    { id: "/shop/payments", user: "daemon", cmd },
    { id: "/shop/web", user: "nobody", cmd },
  ];
  await deploy(request, apps, "ops");
  await page.goto(loginLink("ops"));
  const stored = () => page.evaluate(() => JSON.stringify(localStorage));
  await user.openScreen("Apps");
  await user.follow("New app");
  await user.fill({ Environment: "PASSWORD=swordfish" });
  await expect.poll(stored).toContain("swordfish");
  await user.openScreen("Tasks");
  await expect(user.rows("Tasks", "Running")).toHaveCount(3);
  await page.getByRole("button", { name: "Log out" }).click();
  await expect.poll(stored).not.toContain("swordfish");

  await user.logIn("ann", "guess");
  await expect(user.main).toContainText("The principal or the secret is wrong");
  let received = "";
  page.on("websocket", (socket) =>
    socket.on("framereceived", ({ payload }) => (received += payload)),
  );
  await user.logIn("ann");
  await expect(user.rows("Tasks", "Running")).toHaveCount(2);
  await user.openRow("Tasks", "payments");
  await expect(user.button("Kill")).toHaveAccessibleDescription(/teardown_frameworks/);
  await user.openLogs();
  await expect(user.main).toContainText(/Cannot read the output.*access_sandboxes/);

  await user.openScreen("Apps");
  await user.openRow("Apps", "web");
  await expect(user.button("Scale")).toBeDisabled();
  await expect(user.button("Scale")).toHaveAccessibleDescription(/manage_apps/);
  await user.openLogs();
  await expect(user.output).toContainText("output of nobody");

  await user.openScreen("Overview");
  await page.getByRole("button", { name: "Search" }).click();
  await user.fill({ Search: "vault" });
  await expect(user.dialog).toContainText("Nothing matches");
  expect(received).toContain("payments");
  expect(received).not.toMatch(/bank|vault/);
});

test("an expired login is explained, and the next login returns to the same view", async ({
  page,
  user,
}) => {
  await page.goto("/ui/agents?state=active");
  await user.button("Use a token instead").click();
  await user.fill({ Token: token("ops", 15) });
  await user.button("Log in").click();
  await expect(user.main).toContainText("Your login has expired");
  await user.logIn("ops");
  await expect(user.rows("Agents", "Active")).toHaveCount(1);
  await expect(page).toHaveURL("/ui/agents?state=active");
});
