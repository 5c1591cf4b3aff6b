import { mezzo } from "./support/cluster";
import { expect, test } from "./support/test";

test("a plan says why it waits, and can be paused and resumed", async ({ page, user }) => {
  await page.goto("/ui/");
  await user.openScreen("Services");
  await user.openRow("Services", "notes");
  await expect(user.rows("Nodes", "Ready")).toHaveCount(2);

  mezzo("service", "node", "stop", "notes", "web-0", "--wait");
  mezzo("service", "node", "restart", "notes", "web-1");
  await expect(user.main).toContainText(/web-0 is not ready.*0 of 1 steps/);
  await user.perform("Pause");
  mezzo("service", "node", "start", "notes", "web-0", "--wait");
  await user.perform("Resume");
  await expect(user.rows("Ended plans", "restart")).toContainText("Complete");
  await user.follow("Events");
  await expect(user.items("History", "restart")).not.toHaveCount(0);
});

test("a drain lists the nodes on its agent", async ({ page, user }) => {
  await page.goto("/ui/agents");
  await user.openRow("Agents");
  await user.activate(user.button("Drain"));
  await expect(user.dialog.getByRole("listitem")).toHaveText([/web-0 stops/, /web-1 stops/]);

  const [agent] = JSON.parse(mezzo("agents", "--output=json"));
  expect(mezzo("drain", agent.agent_id, "--dry-run")).toMatch(/service +notes +web-0/);
});
