import { askHarness, deploy } from "./support/cluster";
import { expect, test } from "./support/test";
import type { User } from "./support/User";

const COUNTER = "for n in $(seq 9000); do echo tick $n.; sleep 0.5; done";

test("the page says what failed, and recovers by itself", async ({ page, user, request }) => {
  await test.step("missing scheduler", async () => {
    await page.goto("/ui/apps");
    await expect(user.main).toContainText("no app scheduler");
    askHarness("start the scheduler");
    await expect(user.main).toContainText("No apps yet");
  });

  await deploy(request, [{ id: "/counter", cmd: COUNTER }]);
  await user.openRow("Apps", "Running");
  await user.openLogs();
  await expectOutputToContinue(user);

  await test.step("vanished agent", async () => {
    askHarness("kill the agent");
    await expect(user.main).toContainText(/Cannot read the output on .* is not connected/);
    await expect(user.output).toContainText("tick");
    askHarness("start the agent");
    await expectOutputToContinue(user);
  });

  await test.step("killed leader", async () => {
    askHarness("kill the leader");
    await expect(page.getByText("Lost the connection to the leading master")).toBeVisible();
    await expect(user.output).toContainText("tick");
    askHarness("allow an election");
    await expectOutputToContinue(user);
  });

  await user.openScreen("Tasks");
  await expect(user.rows("Tasks", "counter")).toContainText("Running");
});

/** Expects that all warnings go away, that new lines arrive, and that no line is lost or repeated. */
async function expectOutputToContinue({ page, main, output }: User) {
  await expect(output).toContainText("tick");
  await expect(page.getByRole("status")).toHaveCount(0);
  await expect(output).not.toHaveText((await output.textContent()) ?? "");
  // The number of lines follows the last line.
  await expect(main).toContainText(/tick (\d+)\.\1 lines/);
}
