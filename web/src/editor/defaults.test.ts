import { expect, test } from "vitest";
import { withDefaults } from "./defaults";

const container = { docker: { image: "nginx" } };
const user = "nobody";

test.each([
  [{ id: "web" }, { id: "/shop/web", role: "shop", user }],
  [
    { id: "/blog/web", container },
    { id: "/blog/web", container, role: "blog" },
  ],
  [{ id: "/shopping/web" }, { id: "/shopping/web", user }],
  [
    { id: "web", role: "*", user: "ann" },
    { id: "/shop/web", role: "*", user: "ann" },
  ],
  [
    { id: "", dependencies: ["db", "../x"] },
    { id: "", dependencies: ["/shop/db", "../x"], user },
  ],
  [
    { id: "eu", apps: [{ id: "db" }, 7] },
    { id: "/shop/eu", apps: [{ id: "/shop/eu/db", role: "shop", user }, 7] },
  ],
])("only a developer's relative names and missing fields are completed: %j", (given, completed) => {
  expect(withDefaults(given, { roles: ["shop", "blog"], user })).toEqual(completed);
  expect(withDefaults(given, { roles: [], user: null })).toBe(given);
});
