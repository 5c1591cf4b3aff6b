import { spawn } from "node:child_process";
import { createInterface } from "node:readline";
import { text } from "node:stream/consumers";
import { mezzo, PROGRAM } from "./support/cluster";
import { expect, test } from "./support/test";

test("a browser that does not trust the cluster's CA works through the proxy", async ({
  page,
  user,
}) => {
  mezzo("run", "--detach", "--name", "box", "--", "sh", "-c", "echo hello; exec sleep 1000");
  const proxy = spawn(PROGRAM, ["ui"], { stdio: ["ignore", "pipe", "inherit"] });
  const links = createInterface(proxy.stdout)[Symbol.asyncIterator]();
  try {
    await page.goto((await links.next()).value ?? "");
    await user.openScreen("Tasks");
    await user.openRow("Tasks", "box");
    await user.openLogs();
    await expect(user.output).toContainText("hello");

    await user.follow("Files");
    await page.getByRole("button", { name: "stdout" }).click();
    const link = page.getByRole("link", { name: "Download" });
    const [download] = await Promise.all([page.waitForEvent("download"), link.click()]);
    expect(await text(await download.createReadStream())).toContain("hello");

    await user.follow("Terminal");
    await user.button("Start").click();
    const terminal = page.getByRole("group", { name: "Terminal" });
    await expect(terminal.getByRole("textbox")).toBeFocused();
    await page.keyboard.type("echo $((6 * 7))nd\n");
    await expect(terminal).toContainText("42nd");

    await user.openScreen("Overview");
    await page.getByRole("button", { name: "Log out" }).click();
    await expect(user.main).toContainText("Open the newest link");
    await page.goto((await links.next()).value ?? "");
    await user.openScreen("Agents");
    await expect(user.rows("Agents", "Active")).toHaveCount(1);
  } finally {
    proxy.kill();
  }
});
