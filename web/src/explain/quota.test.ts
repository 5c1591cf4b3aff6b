import { expect, test } from "vitest";
import { blockingLimits } from "./quota";

test.each([
  ["shop", 0.2, ["shop"]],
  ["shop/web", 0.2, ["shop"]],
  ["shop", 0.1, []],
  ["shopping", 0.2, []],
])("a task in %s with %d CPUs is blocked by %j", (role, cpus, blocking) => {
  const quotas = [
    { name: "shop", limits: { cpus: 0.3, disk: 1 }, consumed: { cpus: 0.2, disk: 2 } },
  ];
  const limits = blockingLimits(quotas, role, { cpus, mem: 128 });
  expect(limits.map((limit) => limit.role)).toEqual(blocking);
});
