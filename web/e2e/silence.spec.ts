import { askHarness, mezzo } from "./support/cluster";
import { expect, test } from "./support/test";

const SILENCE = /127\.0\.0\.1 has not answered for \d+ (s|min)/;

test("no screen is green while an agent is silent", async ({ page, user }) => {
  const program = ["--wait", "--", "sleep", "3600"];
  mezzo("app", "create", "web", "--spare=true", ...program);
  mezzo("app", "create", "db", "--persistent-volume=data:10M", ...program);

  await test.step("the drain dialog lists the instances that cannot move", async () => {
    await page.goto("/ui/agents");
    await user.openRow("Agents");
    await user.activate(user.button("Drain"));
    await expect(user.dialog).toContainText(/\/db\.0 cannot move: .*volume/);
    await expect(user.button("Drain", user.dialog)).toBeDisabled();
    await expect(user.dialog.getByRole("status")).toHaveCount(1);
    await user.activate(user.button("Cancel", user.dialog));
  });

  await test.step("the agent is suspect, and its tasks are unknown", async () => {
    askHarness("add an agent, and kill the first agent");
    await expect(user.header).toContainText("Suspect");
    await expect(user.main).toContainText(SILENCE);
    await expect(user.rows("Tasks", "Unknown")).toHaveCount(2);
    await user.openRow("Tasks");
    await expect(user.header).toContainText("Unknown");
    await expect(user.main).toContainText(SILENCE);
    await user.openScreen("Overview");
    await expect(page.getByRole("region", { name: "Health" })).toContainText(SILENCE);
  });

  await test.step("the app shows its unknown instance and its spare", async () => {
    await user.openScreen("Apps");
    await expect(user.rows("Apps", "web")).toContainText("Degraded");
    await expect(user.rows("Apps", "db")).toContainText("Down");
    await user.openRow("Apps", "web");
    await expect(user.main).toContainText("1 of 1 ready, 1 unknown: 127.0.0.1 has not answered");
    await expect(user.rows("Instances", "Unknown")).toHaveCount(1);
    await expect(user.rows("Instances", "spare")).toContainText("Ready");
  });

  askHarness("start the first agent");
  await expect(user.header).toContainText("Running");
  await expect(user.main).not.toContainText(SILENCE);

  await test.step("an instance starts with a new volume, and its old volume is kept", async () => {
    await user.openScreen("Apps");
    await user.openRow("Apps", "db");
    await expect(user.rows("Backups", "data[0]")).toContainText(/No schedule.*Never/);
    await user.activate(user.button("Replace"));
    await user.dialog.getByRole("combobox").selectOption("0");
    await expect(user.dialog).toContainText("/db loses the data in its volume 'data'");
    await user.type(user.dialog.getByRole("textbox"), "db");
    await user.activate(user.button("Replace", user.dialog));
    await expect.poll(() => mezzo("app", "volumes", "ls")).toMatch(/used.*\n.*kept/);
  });
});
