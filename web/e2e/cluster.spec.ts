import { mezzo } from "./support/cluster";
import { expect, test } from "./support/test";

test("an operator inspects and changes the cluster", async ({ page, user }) => {
  await test.step("find a task and see its usage", async () => {
    mezzo("run", "--detach", "--name=report", "--volume=cache:cache", "--", "sleep", "3600");
    await page.goto("/");
    await user.follow("report");
    await user.openRow("Tasks", "Running");
    await expect(page.getByRole("figure", { name: "Memory" })).toContainText(/Peak [\d.,]+ [KM]iB/);
    await expect(page.getByRole("figure", { name: "Run-queue delay" })).toBeVisible();
  });

  await test.step("tear down its framework", async () => {
    await page.keyboard.press("/");
    await user.type(page.getByRole("combobox"), "mezzo run");
    await user.activate(
      page.getByRole("option", { name: "Framework" }).filter({ hasText: "report" }),
    );
    await user.perform("Tear down", { "Type “mezzo run report” to confirm": "mezzo run report" });
    await expect(user.header).toContainText("Completed");
  });

  await test.step("set a quota and a weight", async () => {
    await user.openScreen("Roles");
    await user.perform("Set quota", { Role: "shop", "CPU limit": "7" }, "Save");
    await user.fill({ "Filter by name": "shop" });
    await expect(user.rows("Roles")).toHaveText([/0 \/ 7/]);
    await user.perform("Weight", { Weight: "2.5" }, "Save");
    await expect(user.rows("Roles")).toContainText("2.5");
  });

  await test.step("drain the agent and destroy its volume", async () => {
    await user.openScreen("Agents");
    await user.openRow("Agents");
    const states = { Deactivate: "Deactivated", Drain: "Drained", Reactivate: "Active" };
    for (const [action, state] of Object.entries(states)) {
      await user.perform(action);
      await expect(user.header).toContainText(state);
    }
    await user.openScreen("Volumes");
    await user.follow("Named volumes by agent");
    await user.openRow("Agents");
    await user.perform("Destroy", { "Type “cache” to confirm": "cache" });
    await expect(user.main).toContainText("No volumes");
  });

  await test.step("take a machine through maintenance", async () => {
    await user.openScreen("Maintenance");
    await user.perform("Schedule", { Machines: "127.0.0.1", "Duration in hours": "2" });
    await expect(user.rows("Machines", "127.0.0.1")).toContainText("2 h");
    await user.perform("Take down");
    await user.perform("Bring up");
    await expect(user.main).toContainText("No maintenance is scheduled");
  });
});
