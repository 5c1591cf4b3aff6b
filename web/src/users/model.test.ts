import { expect, test } from "vitest";
import type { LoginRow } from "../api/protocol";
import { loginProblem, loginState, rolesOf, unixUsersOf } from "./model";

const DAY = 86_400;
const VIEWER = { permissions: "viewer", roles: [], unixUsers: ["nobody"] };
const LOGIN: LoginRow = {
  id: "1a2b",
  user: "ann",
  name: "deploy",
  rights: VIEWER,
  createdAt: 0,
  createdFrom: "10.0.0.1",
  expiresAt: 90 * DAY,
};

test("a CI login warns a week before it expires, and a computer's login never", () => {
  const labels = [82, 84, 90].map((day) => loginState(LOGIN, day * DAY).label);
  expect(labels).toEqual(["Valid", "Expiring", "Expired"]);
  expect(loginProblem({ ...LOGIN, name: null, expiresAt: null }, 1000 * DAY)).toEqual([]);
});

test("a login without rights names the command that restores them", () => {
  const [problem] = loginProblem({ ...LOGIN, rights: null }, 0);
  expect(problem).toMatchObject({ tone: "bad", subject: "deploy of ann" });
  expect(problem?.text).toContain("mezzo users add");
});

test("no roles mean all roles, and only developers have Unix users", () => {
  expect([rolesOf(VIEWER), unixUsersOf(VIEWER)]).toEqual(["All", undefined]);
  expect(unixUsersOf({ ...VIEWER, permissions: "developer" })).toBe("nobody");
});
