import { spawn } from "node:child_process";
import { writeFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { mezzo, PROGRAM } from "./support/cluster";
import { expect, test } from "./support/test";

const IDLE = "exec sleep 3600";

/** Applies the project `/shop/notes`. `minHealthyTime` is in seconds. Does not wait. */
function apply(message: string, cmd: string, minHealthyTime = 0) {
  const size = { cpus: 0.1, mem: 64 };
  const apps = [
    { id: "notes/web", cmd, ...size, mezzo: { minHealthyTime, maxFailures: 1 } },
    { id: "notes/report", cmd: "true", ...size, mezzo: { job: {} } },
  ];
  const path = test.info().outputPath("notes.json");
  writeFileSync(path, JSON.stringify(apps));
  mezzo("app", "apply", "-f", path, "-m", message);
}

test("a developer creates an app and a job, and rolls her project back", async ({ page, user }) => {
  const release = (number: number) => page.getByRole("listitem", { name: `Release ${number}` });

  const proxy = spawn(PROGRAM, ["ui"], { stdio: ["ignore", "pipe", "inherit"] });
  try {
    const link = await createInterface(proxy.stdout)[Symbol.asyncIterator]().next();
    await page.goto(link.value ?? "");

    await test.step("her first app and job need only a name and a command", async () => {
      await user.openScreen("Apps");
      await user.follow("New app");
      await user.fill({ Name: "hello", Command: IDLE });
      await expect(user.main).toContainText("/shop/hello will be created");
      await user.perform("Deploy");
      await expect(user.rows("Instances", "Ready")).toHaveCount(1);

      await user.openScreen("Jobs");
      await user.follow("New job");
      await user.fill({ Name: "once", Command: "true" });
      await user.perform("Deploy");
      await expect(user.header).toContainText("Succeeded");
    });

    await test.step("the project's page has its apps, jobs and releases", async () => {
      apply("first notes", IDLE);
      await user.openScreen("Apps");
      await user.openRow("Apps", "notes");
      await expect(release(1)).toContainText(/Succeeded.*by ann.*first notes/);
      await expect(user.rows("Apps", "web")).toContainText("Running");
      await expect(user.rows("Jobs", "report")).toContainText("Succeeded");
      await expect(user.button("Roll back")).toHaveCount(0);
    });

    await test.step("a broken release returns, and says why", async () => {
      apply("greeting", `echo hello; ${IDLE}`);
      await expect(release(2)).toContainText("Succeeded");
      apply("broken", "exit 7", 100);
      await expect(release(3)).toContainText(/Returned.*status 7/);
      // The return has kept the settings of the failed release.
      mezzo("app", "update", "notes/web", "--min-healthy-time", "0");
      await expect(release(4)).toContainText(/Succeeded.*Return to release 2/);
    });

    await test.step("the app does not offer the broken version", async () => {
      await user.openRow("Apps", "web");
      await user.follow("Versions");
      const versions = page.getByRole("list", { name: "Versions" }).getByRole("listitem");
      const broken = versions.filter({ hasText: "Returned" });
      await expect(broken).toContainText("by ann");
      await expect(user.button("Roll back", versions.last())).toBeVisible();
      await expect(user.button("Roll back", broken)).toHaveCount(0);
      await user.follow("notes");
    });

    await test.step("the project offers only the other release that worked", async () => {
      await expect(user.button("Roll back", release(1))).toBeVisible();
      await expect(user.button("Roll back")).toHaveCount(1);
      await user.button("Roll back").click();
      await expect(user.dialog).toContainText("/shop/notes/web will");
      await user.button("Roll back", user.dialog).click();
      await expect(release(5)).toContainText(/Succeeded.*Return to release 1.*by ann/);
    });

    await test.step("a restart is one release", async () => {
      await user.perform("Restart");
      await expect(release(6)).toContainText(/Succeeded.*by ann/);
    });
  } finally {
    proxy.kill();
  }
});
