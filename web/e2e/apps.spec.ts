import { deploy } from "./support/cluster";
import { expect, test } from "./support/test";

test("the editor marks errors and keeps a draft, and a waiting app says why", async ({
  page,
  user,
}) => {
  await page.goto("/ui/apps/new");
  await user.fill({ JSON: '{\n"id": "/large",\n"cmd": "true",\n"cpus": -1\n}' });
  await expect(user.main.getByRole("alert")).toContainText("Line 4: cpus");
  await expect(page.locator(".cm-lintRange-error")).toHaveText('"cpus": -1');
  await expect(user.field("CPUs")).toHaveAttribute("aria-invalid", "true");

  await user.fill({ CPUs: "100" });
  await user.openScreen("Apps");
  await user.follow("New app");
  await expect(user.field("JSON")).toContainText('"cpus": 100');
  await user.perform("Deploy");
  await expect(user.main).toContainText(
    /Why does it not run\?Checked .*not enough cpus on 1 agent/,
  );
  await expect(user.main).toContainText("add a larger agent");

  await user.perform("Remove", { "Type “large” to confirm": "large" });
  await expect(user.main).toContainText("No apps yet");
});

test("an app is scaled, promoted, rolled back after failures, and stopped with its group", async ({
  page,
  user,
  request,
}) => {
  await deploy(request, [{ id: "/shop/web", mezzo: { canary: 1, minHealthyTime: 0 } }]);
  await page.goto("/ui/apps/shop_web");
  await expect(user.header).toContainText("Running");
  await user.perform("Scale", { Instances: "2" });
  await expect(user.rows("Instances", "Ready")).toHaveCount(2);
  await expect(user.header).toContainText("Running");

  await user.perform("Restart");
  await expect(user.header).toContainText("Canary");
  await expect(user.rows("Outdated instances")).toHaveCount(2);
  await user.perform("Promote");
  await expect(user.header).toContainText("Running");

  await deploy(request, [
    {
      id: "/shop/web",
      cmd: "exit 7",
      mezzo: { maxFailures: 1, onFailure: "pause", minHealthyTime: 100 },
    },
  ]);
  await expect(user.header).toContainText("Paused");
  await user.perform("Roll back");
  await expect(user.main).toContainText("was rolled back");
  await expect(user.header).toContainText("Running");
  await user.follow("Events");
  await expect(user.items("History", "Rollback")).not.toHaveCount(0);
  await user.follow("Tasks");
  await expect(user.rows("Tasks", "Failed")).not.toHaveCount(0);

  // The rollback has kept the settings of the failed release.
  await deploy(request, [{ id: "/shop/web", mezzo: { canary: 1, minHealthyTime: 0 } }]);
  await user.follow("shop");
  await expect(user.rows("Apps", "web")).toContainText("Running");
  await user.perform("Restart");
  await expect(user.rows("Apps", "web")).toContainText("Canary");
  await user.openRow("Apps", "web");
  await user.perform("Promote");
  await expect(user.header).toContainText("Running");
  await user.follow("shop");
  await expect(user.rows("Apps", "web")).toContainText("Running");
  await user.perform("Stop");
  await expect(user.rows("Apps", "web")).toContainText("Stopped");
});

test("a job is created and run again", async ({ page, user }) => {
  await page.goto("/ui/jobs/new");
  await user.fill({ Name: "report", Command: "echo run $MEZZO_JOB_RUN" });
  await user.perform("Deploy");
  await expect(user.header).toContainText("Succeeded");
  await user.perform("Run");
  await expect(user.rows("Runs", "Succeeded")).toHaveCount(2);
  await user.openLogs();
  await expect(user.output).toContainText("run 2");
});
