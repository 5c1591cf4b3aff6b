import { mezzo } from "./cluster";
import { expect, test } from "./test";
import type { User } from "./User";

/** Goes from an empty cluster to a running app, its logs, a rollback, its events and a target. */
export async function completeWorkflow(user: User) {
  await test.step("create an app", async () => {
    await user.page.goto("/");
    await expect(user.header).toBeVisible();
    await user.openScreen("Apps");
    await expect(user.main).toContainText("No apps yet");
    await user.follow("New app");
    await user.fill({
      Name: "/shop/web",
      Command: "echo $WORD $MEZZO_INSTANCE_INDEX; exec sleep 3600",
      Environment: "WORD=first",
      Instances: "2",
      "Healthy time (s)": "0",
    });
    await expect(user.main).toContainText("/shop/web will be created");
    await user.perform("Deploy");
    await expectRunning(user, "first");
  });

  await test.step("update it", async () => {
    await user.follow("Edit");
    await user.fill({ Environment: "WORD=second" });
    await expect(user.main.getByRole("insertion")).toHaveText(['"(hidden)"']);
    await user.perform("Deploy");
    await expectRunning(user, "second");
  });

  await test.step("roll it back", async () => {
    await user.follow("Versions");
    await expect(user.main.getByRole("deletion")).toHaveText(['"(hidden)"']);
    await user.button("Show values").click();
    await expect(user.main.getByRole("deletion")).toHaveText(['"first"']);
    await user.perform("Roll back");
    await expectRunning(user, "first");
  });

  await test.step("resize and kill a task", async () => {
    await user.follow("Overview");
    await user.openRow("Instances");
    await user.perform("Resize", { "Memory (MB)": "200" });
    await expect(user.main).toContainText("· 200 M");
    await user.perform("Kill");
    await expect(user.header).toContainText("Killed");
    await user.openLogs();
    await expect(user.lines).toHaveText(["first 0"]);
  });

  await test.step("read its events, and add and remove a target", async () => {
    await user.openScreen("Events");
    await user.activate(user.button("24 hours"));
    await expect(user.items("History", "Rollback").first()).toContainText("/shop/web");

    mezzo("notify", "allow", "127.0.0.1");
    await user.openScreen("Notifications");
    await user.perform("Add target", { Name: "chat", "Webhook URL": "http://127.0.0.1:9/" }, "Add");
    await user.perform("Remove");
    await expect(user.main).toContainText("No targets");
  });
}

/** Expects that exactly two instances run, and that both have printed `word`. */
async function expectRunning(user: User, word: string) {
  await expect(user.header).toContainText("Running");
  await user.openLogs();
  const lines = async () => (await user.lines.allTextContents()).sort();
  await expect.poll(lines).toEqual([`${word} 0`, `${word} 1`]);
  await expect(user.header).toContainText("Running");
}
