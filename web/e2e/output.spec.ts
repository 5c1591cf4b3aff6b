import { text } from "node:stream/consumers";
import { mezzo } from "./support/cluster";
import { expect, test } from "./support/test";

const ATTACK = "<img src=x onerror=alert(1)>";

test("hostile names, output and files execute nothing", async ({ page, user }) => {
  const script = String.raw`
    printf '\033[31m%s\033[0m \033]8;;javascript:alert(2)\007link\n' "$0"
    mkdir "$0"; echo "$0<script>alert(3)</script>" > "$0/page.html"`;
  mezzo("run", "--name", ATTACK, "--", "sh", "-c", script, ATTACK);
  // The security policy would hide an injection, so the elements must not even exist.
  const injected = user.main.locator('img, script, iframe, [href^="javascript"]');

  await page.goto("/ui/tasks?state=ended");
  await user.openRow("Tasks", ATTACK);
  await expect(user.header).toContainText(ATTACK);
  await expect(injected).toHaveCount(0);
  await user.openLogs();
  await expect(user.lines).toHaveText([`${ATTACK} link`]);
  await expect(user.output.locator('[data-colour="red"]')).toHaveText(ATTACK);
  await expect(injected).toHaveCount(0);

  await user.follow("Files");
  await user.button(ATTACK).click();
  await page.getByRole("button", { name: "page.html" }).click();
  await expect(page.getByLabel("File content")).toContainText(`${ATTACK}<script>`);
  await expect(injected).toHaveCount(0);

  // A link from elsewhere has no `download` attribute, so the response itself must force the download.
  const link = page.getByRole("link", { name: "Download" });
  await link.evaluate((node) => node.removeAttribute("download"));
  const [download] = await Promise.all([page.waitForEvent("download"), link.click()]);
  expect(await text(await download.createReadStream())).toContain("alert(3)");
});

test("a long log can be scrolled back, searched, and opened at a time", async ({ page, user }) => {
  // The pauses give one line a time of its own.
  const parts = ["1 3599", "3600 3600", "3601 20000"].map((range) => `seq -f 'line %g.' ${range}`);
  mezzo("run", "--name", "long", "--", "sh", "-c", parts.join("; sleep 1; "));
  const line = (number: number) => user.output.getByText(`line ${number}.`);
  const count = user.main.getByText(/^[\d,]+ (loaded )?lines$/);
  await page.goto("/ui/tasks?state=ended");
  await user.openRow("Tasks", "long");
  await user.openLogs();
  await expect(line(20_000)).toBeInViewport();

  const loaded = await count.innerText();
  await user.output.evaluate((node) => node.scrollTo({ top: 0 }));
  await expect(count).not.toHaveText(loaded);
  await expect(line(20_002 - Number(loaded.replace(/\D/g, "")))).toBeInViewport();

  await user.fill({ "Search the output": "LINE 3600." });
  await expect(user.lines).toHaveText(["line 3600."]);
  await user.output.getByRole("button").click();
  await expect(line(3599)).toBeInViewport();
  await expect(line(3601)).toBeInViewport();

  await user.perform("Jump", { "Local time": "2000-01-01T00:00" });
  await expect(line(1)).toBeInViewport();
  await user.button("Follow").click();
  await expect(line(20_000)).toBeInViewport();
});

test("the terminal runs a shell in a task", async ({ page, user }) => {
  mezzo("run", "--detach", "--name", "host", "--env", "WORD=inside", "--", "sleep", "1000");
  await page.goto("/ui/tasks");
  await user.openRow("Tasks", "host");
  await user.follow("Terminal");
  await user.button("Start").click();
  const terminal = page.getByRole("group", { name: "Terminal" });
  await expect(terminal.getByRole("textbox")).toBeFocused();

  // This much output pauses the stream until the page has drawn it.
  await page.keyboard.type("printf %300000s; echo; echo $WORD; exit 3\n");
  await expect(terminal).toContainText("inside");
  await expect(user.main).toContainText("exited with the code 3");

  await page.getByRole("textbox", { name: "Program" }).fill('echo "$WORD again" | cat');
  await user.button("Restart").click();
  await expect(terminal).toContainText("inside again");
});
