import { expect, test } from "vitest";
import { parseMachine, reschedule } from "./schedule";

const windowAt = (nanoseconds: number, ...names: string[]) => ({
  machine_ids: names.map(parseMachine),
  unavailability: { start: { nanoseconds } },
});

test("rescheduling moves only the named machines and drops empty windows", () => {
  const moved = windowAt(3, "A", "10.0.0.7");
  const before = [windowAt(1, "a", "b"), windowAt(2, "10.0.0.7")];
  expect(reschedule(before, moved.machine_ids, moved.unavailability)).toEqual([
    windowAt(1, "b"),
    moved,
  ]);
  expect(reschedule(before, moved.machine_ids)).toEqual([windowAt(1, "b")]);
});
