import { deploy } from "./support/cluster";
import { expect, test } from "./support/test";

test("a secret is set, deployed and removed, and no value comes back", async ({
  page,
  user,
  request,
}) => {
  let received = "";
  page.on("websocket", (socket) =>
    socket.on("framereceived", ({ payload }) => (received += payload)),
  );
  await page.goto("/ui/secrets");
  await user.perform("Set secret", { Name: "db/password", Value: "marker-1" }, "Save");
  await expect(user.rows("Secrets", "db/password")).toHaveCount(1);

  const secrets = { password: { source: "db/password" } };
  await deploy(request, [{ id: "/db", secrets, env: { PASSWORD: { secret: "password" } } }]);
  const deployments = async () => (await request.get("/ui/api/scheduler/v2/deployments")).json();
  await expect.poll(deployments).toEqual([]);

  await user.activate(user.button("Change"));
  await user.fill({ Value: "marker-2" });
  await user.dialog.getByRole("checkbox").check();
  await user.activate(user.button("Save", user.dialog));
  await expect(user.main).toContainText(/Stored version \d+ of db\/password\. Deploying \/db\./);

  await user.activate(user.button("Remove"));
  await user.fill({ "Type “db/password” to confirm": "db/password" });
  await expect(user.dialog.getByRole("status")).toContainText("is used by /db");
  await user.activate(user.button("Remove", user.dialog));
  await expect(user.main).toContainText("No secrets");

  expect(received).toContain("db/password");
  expect(received).not.toContain("marker");
  expect(received).not.toContain(btoa("marker"));
});
