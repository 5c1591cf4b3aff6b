import { expect, test } from "vitest";
import { deliveryState, TARGETS_PATH, targetPath } from "./model";

test("only a missing role selects the cluster", () => {
  expect(targetPath({ name: "a", role: null }, "/test")).toBe(
    `${TARGETS_PATH}/a/test?cluster=true`,
  );
  expect(targetPath({ name: "a?b", role: "" })).toBe(`${TARGETS_PATH}/a%3Fb?role=`);
});

test("an earlier success does not hide a failure", () => {
  const failure = { since: "2026-03-02T00:00:00Z", attempts: 1, reason: "status 500" };
  const lastSuccess = "2026-03-01T00:00:00Z";
  expect(deliveryState({ lastSuccess, failure })).toEqual(["bad", "Failed"]);
});
