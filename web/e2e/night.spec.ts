import { spawn } from "node:child_process";
import { createInterface } from "node:readline";
import { mezzo, PROGRAM } from "./support/cluster";
import { expect, test } from "./support/test";

test("a developer adds a target, and finds out why her job failed", async ({ page, user }) => {
  const webhook = new URL(process.env.TEST_WEBHOOK ?? "");
  const received: string[] = [];
  page.on("websocket", (socket) =>
    socket.on("framereceived", ({ payload }) => received.push(String(payload))),
  );
  const server = "echo 'Error: cold cache' >&2; sleep 1; echo ready; touch up; exec sleep 3600";
  const check = ["--health-interval=1s", "--health-cmd", "echo accepting; test -e up"];
  mezzo("app", "create", "db", "--cpus=0.1", ...check, "--", "sh", "-c", server);

  const proxy = spawn(PROGRAM, ["ui"], { stdio: ["ignore", "pipe", "inherit"] });
  try {
    const link = await createInterface(proxy.stdout)[Symbol.asyncIterator]().next();
    await page.goto(link.value ?? "");

    await test.step("a target needs only a name and a URL", async () => {
      await user.openScreen("Notifications");
      await user.perform("Add target", { Name: "chat", "Webhook URL": webhook.href }, "Add");
      await expect(user.items("Targets", "chat")).toContainText(/Role shop.*Nothing sent yet/);
      await user.perform("Test", {}, "Send");
      await expect(user.items("Targets", "chat")).toContainText("Delivered");
    });

    await test.step("an app's log is in order of time, without the health checks", async () => {
      await user.openScreen("Apps");
      await user.openRow("Apps", "db");
      await expect(user.rows("Instances", "Ready")).toHaveCount(1);
      await user.openLogs();
      await expect(user.lines).toHaveText(["Error: cold cache", "ready"]);
      await user.button("Health checks").click();
      await expect(user.output).toContainText("accepting");
    });

    await test.step("a failure appears by itself, and leads to its output", async () => {
      await user.openScreen("Events");
      await expect(user.items("History", "/shop/db created")).toContainText("by ann");
      const script = "echo dumping; echo 'error: disk full'; exit 3";
      mezzo("job", "create", "backup", "--cpus=0.1", "--retries=0", "--", "sh", "-c", script);
      await expect(user.items("Open problems")).toHaveText([/Failed job.*backup.*mezzo job logs/]);

      await user.fill({ "Filter by name": "backup" });
      await expect(user.items("History", "/shop/db")).toHaveCount(0);
      await page.getByLabel("Kind").selectOption("Failed job");
      await expect(user.main).toContainText("No events in this view");
      await user.follow("Output at that time");
      await expect(user.lines).toHaveText(["dumping", "error: disk full"]);
    });

    await test.step("a search covers the project's running and ended tasks", async () => {
      await user.follow("shop");
      await expect(user.items("Open problems")).toHaveCount(1);
      await user.openLogs();
      await user.fill({ "Search the output": "error" });
      await expect(user.lines).toHaveText(["Error: cold cache", "error: disk full"]);
      await expect(user.output).toContainText(/\d\d:\d\d:\d\ddb .*\d\d:\d\d:\d\dbackup /);
      const command = await user.main.getByText("mezzo app logs").innerText();
      expect(mezzo(...command.replaceAll("'", "").split(" ").slice(1))).toContain("disk full");
    });

    await test.step("an ended problem keeps its command", async () => {
      await user.follow("Events");
      mezzo("job", "rm", "backup");
      await expect(user.items("History", "Failed job")).toContainText(/Ended.*mezzo job logs/);
      await expect(user.items("Open problems")).toHaveCount(0);
    });

    expect(received.join()).toContain("chat");
    expect(received.join()).not.toContain(webhook.pathname);
  } finally {
    proxy.kill();
  }
});
