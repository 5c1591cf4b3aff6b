import { spawn } from "node:child_process";
import { createInterface } from "node:readline";
import { mezzo, PROGRAM } from "./support/cluster";
import { expect, test } from "./support/test";

const HOST = "shop.example.org";
const SERVER = "echo hello > index.html; exec busybox httpd -f -p $PORT0";

test("a developer watches her app, and receives nothing of other roles", async ({
  page,
  user,
  request,
}) => {
  const chart = (name: string) => page.getByRole("figure", { name });
  const visit = (method: string) =>
    request.fetch(`http://${process.env.TEST_ROUTER}/`, { method, headers: { Host: HOST } });
  const received: string[] = [];
  await page.routeWebSocket(/socket/, (tab) => {
    const master = tab.connectToServer();
    // A hostile page asks the agent for the usage of all apps.
    tab.onMessage((text) => master.send(String(text).replace(/,"taskIdPrefix":"[^"]*"/, "")));
    master.onMessage((text) => {
      received.push(String(text));
      tab.send(text);
    });
  });

  const flags = `--route ${HOST} --cpus 0.25 --env COLOUR=teal --autoscale 0-1 --wait`;
  mezzo("app", "create", "web", ...flags.split(" "), "--", "sh", "-c", SERVER);
  // The server answers DELETE with 501.
  for (const method of ["GET", "GET", "GET", "DELETE"]) await visit(method);

  const proxy = spawn(PROGRAM, ["ui"], { stdio: ["ignore", "pipe", "inherit"] });
  try {
    const link = await createInterface(proxy.stdout)[Symbol.asyncIterator]().next();
    await page.goto(link.value ?? "");

    await test.step("the overview has her apps and her history", async () => {
      await expect(chart("CPUs")).toContainText(/Last \d+ \w+Peak 0.25$/);
      await user.openRow("Latest apps", "/shop/web");
    });

    await test.step("the app's page has traffic, usage, addresses and variables", async () => {
      await expect(chart("Requests")).toContainText("4 in total");
      await expect(chart("Errors")).toContainText("1 in total, 25%");
      await expect(chart("Latency")).toContainText(/Peak 0?\.?\d*[1-9]/);
      await expect(user.rows("Instances")).toContainText(/\d [KM]iB/);
      await expect(user.main).toContainText(`http://${HOST}`);
      await expect(user.main).toContainText("web-shop.marathon.mesos");
      await expect(user.main).not.toContainText("teal");
      await user.button("Show values").click();
      await expect(user.main).toContainText("teal");
    });

    await test.step("the usage begins before the page opens", async () => {
      await expect(async () => {
        await user.follow("Versions");
        await user.follow("Overview");
        // Later replies have only one sample of each container.
        expect(received.join()).toMatch(/"samples":\[\{[^}]*"memory_bytes"[^}]*\},\{/);
      }).toPass();
    });

    await test.step("she may kill her task", async () => {
      await user.openRow("Instances");
      await expect(chart("Memory")).toContainText(/Peak [\d.,]+ [KM]iB/);
      await user.perform("Kill");
      await expect(user.header).toContainText("Killed");
      await page.goBack();
    });

    await test.step("the app sleeps, wakes, and gets another range", async () => {
      const decisions = page.getByRole("list", { name: "Scaling decisions" });
      mezzo("app", "update", "web", "--idle-after", "1s");
      await expect(user.header).toContainText("Sleeping");
      await expect(decisions).toContainText("1 to 0");
      await expect(await visit("GET")).toBeOK();
      await expect(decisions).toContainText("0 to 1");
      await user.perform("Scale", { Minimum: "1" });
      await expect(user.main).toContainText("1 to 1 instance");
    });

    await user.openScreen("Frameworks");
    await expect(user.rows("Frameworks", "marathon")).toContainText("shop");

    expect(received.filter((message) => /bank|vault/.test(message))).toEqual([]);
  } finally {
    proxy.kill();
  }
});
