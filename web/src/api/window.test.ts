import { expect, test } from "vitest";
import { applyUpdate, holdOrder, rangeAround } from "./window";

const row = (key: string, state = "running") => ({ key, state });

test("an update inserts, changes, reorders and drops rows", () => {
  const before = [row("a"), row("b"), row("c")];
  const rows = [row("d"), row("c", "failed")];
  const after = applyUpdate(before, { total: 3, sortable: true, keys: ["d", "c", "a"], rows });
  expect(after).toEqual([row("d"), row("c", "failed"), row("a")]);
  expect(after[2]).toBe(before[0]);
});

test("held rows change their contents but not their positions", () => {
  const shown = holdOrder([row("a"), row("b")], [row("new"), row("b", "failed")]);
  expect(shown).toEqual([row("a"), row("b", "failed"), row("new")]);
});

test.each([0, 19, 20, 777, 399_999])("the range has a spare screenful around row %i", (top) => {
  for (const visible of [1, 20, 27, 120]) {
    const { first, count } = rangeAround(top, visible);
    expect(first).toBeGreaterThanOrEqual(0);
    expect(first).toBeLessThanOrEqual(Math.max(top - visible, 0));
    expect(first + count).toBeGreaterThanOrEqual(top + 2 * visible);
  }
});

test("a small scroll keeps the range", () => {
  expect(rangeAround(1_005, 25)).toEqual(rangeAround(1_000, 25));
});

test("the range respects the master's limit", () => {
  expect(rangeAround(0, 200).count).toBe(500);
});
