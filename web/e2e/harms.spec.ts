import { writeFileSync } from "node:fs";
import { mezzo, startProxy } from "./support/cluster";
import { expect, test } from "./support/test";

const SMALL = { cmd: "exec sleep 3600", cpus: 0.1, mem: 32 };
const DATA = [{ name: "data", path: "data" }];

function app(id: string, settings: object = {}, fields: object = {}) {
  return { id, ...SMALL, ...fields, mezzo: { minHealthyTime: 0, ...settings } };
}

function apply(apps: object[], ...flags: string[]) {
  const path = test.info().outputPath("apps.json");
  writeFileSync(path, JSON.stringify(apps));
  mezzo("app", "apply", "-f", path, ...flags);
}

const json = (...args: string[]) => JSON.parse(mezzo(...args, "--output=json"));
const definition = (id: string) => json("app", "show", id, "--definition");

test("no button does more than its dialog says", async ({ page, user }) => {
  const proxy = await startProxy(process.env.MEZZO_CONTEXTS_FILE);
  const harms = user.dialog.getByRole("list", { name: "Harms" });
  const cancel = () => user.activate(user.button("Cancel", user.dialog));

  async function open(screen: "Apps" | "Jobs", name: string) {
    await user.openScreen(screen);
    await user.follow(name);
  }

  try {
    await expect(() => mezzo("app", "ls")).toPass();
    const routes = { routes: ["shop.test"] };
    apply([app("/shop/redis", { volumes: DATA }), app("/shop/web", routes)], "--wait");
    apply([app("/shop/blog/posts", { volumes: DATA })], "--wait");
    await page.goto(proxy.link);

    await test.step("Scale leaves the apps with data out, and warns of a second writer", async () => {
      await open("Apps", "shop");
      await user.activate(user.button("Scale"));
      await expect(user.dialog).toContainText("/shop/web will be scaled");
      await expect(user.dialog).toContainText("/shop/redis");
      await user.activate(user.button("Scale", user.dialog));
      await expect(user.dialog).toBeHidden();
      const counts = ["web", "redis", "blog/posts"].map(
        (id) => definition(`/shop/${id}`).instances,
      );
      expect(counts).toEqual([2, 1, 1]);

      await user.follow("redis");
      await user.activate(user.button("Scale"));
      await user.fill({ Instances: "2" });
      await expect(harms).toContainText("2 instances of /shop/redis write to the same volume");
      await expect(user.button("Scale", user.dialog)).toBeDisabled();
      await cancel();
    });

    await test.step("the editor shows the warnings and the harms of the plan", async () => {
      await user.follow("Edit");
      const edited = definition("/shop/redis");
      edited.mezzo.backup = { cron: "@daily" };
      await page.locator(".cm-content").fill(JSON.stringify(edited));
      const { effects } = json("app", "update", "/shop/redis", "--backup=@daily", "--dry-run");
      const warning: string = effects.find((effect: string) => effect.includes("backup"));
      await expect(user.main).toContainText(warning.replace("warning: ", ""));
      await user.activate(user.button("Discard draft"));

      await user.openScreen("Apps");
      await user.follow("New app");
      await user.fill({
        Name: "shop/rival",
        Role: "shop",
        Command: SMALL.cmd,
        Routes: "shop.test",
      });
      await user.activate(user.button("Deploy"));
      await expect(harms).toContainText("takes requests for http://shop.test from /shop/web");
      await expect(user.button("Deploy", user.dialog)).toBeDisabled();
      await user.dialog.getByLabel("Accept this harm").check();
      await user.activate(user.button("Deploy", user.dialog));
      await expect(user.header).toContainText("rival");
    });

    await test.step("Remove names each loss, also a late one, and leaves the inner project", async () => {
      await open("Apps", "shop");
      await user.activate(user.button("Remove"));
      await expect(user.dialog).toContainText("/shop keeps the volume data");
      await user.dialog.getByLabel("Also delete the data").check();
      await expect(harms).toContainText("the volume data of /shop on");
      await user.fill({ "Type “shop” to confirm": "shop" });

      apply([app("/shop/files", { volumes: [{ name: "late", path: "late" }] })], "--wait");
      await user.activate(user.button("Remove", user.dialog));
      await expect(harms).toContainText("the volume late of /shop on");
      await user.fill({ "Type “shop” to confirm": "shop" });
      await user.activate(user.button("Remove", user.dialog));
      await expect(user.dialog).toBeHidden();

      await expect.poll(() => json("app", "volumes", "ls")).toMatchObject([{ app: "/shop/blog" }]);
      expect(definition("/shop/blog/posts").instances).toBe(1);
    });

    await test.step("Destroy gets the scheduler's refusal for a stopped app's volume", async () => {
      mezzo("app", "scale", "/shop/blog/posts", "0", "--wait");
      const [{ id }] = json("app", "volumes", "ls");
      await user.openScreen("Volumes");
      await user.activate(user.button("Destroy", user.rows("Volumes", "data of /shop/blog")));
      const refusal = user.dialog.getByRole("alert");
      await expect(refusal).toContainText("data belongs to the project /shop/blog");

      await user.fill({ [`Type “${id}” to confirm`]: id });
      await user.activate(user.button("Destroy", user.dialog));
      await expect(user.button("Destroy", user.dialog)).toBeEnabled();
      await cancel();
      mezzo("app", "scale", "/shop/blog/posts", "1", "--wait");
      expect(json("volumes")).toMatchObject([{ name: id }]);
    });

    await test.step("a version that was rolled back is marked, and has no button", async () => {
      apply([app("/solo")], "--wait");
      apply([app("/solo", { minHealthyTime: 100, maxFailures: 1 }, { cmd: "exit 7" })]);
      await open("Apps", "solo");
      await user.follow("Versions");
      await expect(user.items("Versions", "Failed")).toHaveCount(1);
      await expect(user.button("Roll back", user.items("Versions", "Failed"))).toHaveCount(0);
    });

    await test.step("a retyped schedule keeps its time zone and its suspension", async () => {
      const schedule = { cron: "0 2 * * *", timeZone: "Europe/Berlin", suspended: true };
      apply([app("/nightly", { job: { schedule } })]);
      await open("Jobs", "nightly");
      await user.follow("Edit");
      await user.fill({ Cron: "" });
      await user.fill({ Cron: "0 3 * * *" });
      await user.perform("Deploy");
      expect(definition("/nightly").mezzo.job.schedule).toMatchObject({
        ...schedule,
        cron: "0 3 * * *",
      });
    });

    await test.step("the form of a quota begins with the present values", async () => {
      mezzo("quota", "set", "team", "--guarantee", "cpus:0.1", "--limit", "cpus:3;mem:512");
      await user.openScreen("Roles");
      await user.activate(user.button("Set quota"));
      await user.fill({ Role: "team" });
      await expect(user.field("CPU limit")).toHaveValue("3");
      await user.fill({ "Memory limit (MiB)": "777" });
      await user.activate(user.button("Save", user.dialog));
      await expect(user.dialog).toBeHidden();
      expect(mezzo("quota", "list")).toMatch(/team.*cpus\D0\.1.*cpus\D3.*777/);
    });

    await test.step("maintenance resolves a machine's name, and refuses an unknown name", async () => {
      await user.openScreen("Maintenance");
      await user.activate(user.button("Schedule"));
      await user.fill({ Machines: "nosuchhost" });
      await user.activate(user.button("Schedule", user.dialog));
      await expect(user.dialog.getByRole("alert")).toContainText("No agent runs on nosuchhost");
      await user.fill({ Machines: json("agents")[0].machine_name });
      await user.activate(user.button("Schedule", user.dialog));

      await user.activate(user.button("Take down"));
      await expect(harms).toContainText("instance 0 of /shop/blog/posts stops");
      await user.dialog.getByLabel("Accept this harm").check();
      await user.activate(user.button("Take down", user.dialog));
      await expect.poll(() => json("agents")).toEqual([]);
    });
  } finally {
    proxy.stop();
  }
});
