import { expect, test } from "vitest";
import { HISTORY_SECS, totalAt, totals, withReply } from "./series";

/** Each sample is a time and the CPU seconds so far. */
function reply(timestamp: number, running: boolean, ...samples: [number, number][]) {
  const converted = samples.map(([timestamp, cpu]) => ({ timestamp, cpu_ns: cpu * 1e9 }));
  return {
    timestamp,
    containers: [{ container_id: "c", task_id: "t", running, samples: converted }],
  };
}

test("rates continue across replies, a repeated sample and a reset counter", () => {
  const first = withReply(new Map(), reply(0, true, [0, 10]), 0);
  const second = withReply(first, reply(4, true, [2, 16], [2, 16], [4, 1]), 4);
  expect(second.get("c")?.points).toMatchObject([
    { time: 2, cpus: 3 },
    { time: 4, cpus: 0 },
  ]);
});

test("a sum aligns the agents' clocks, and counts each container only while it ran", () => {
  const ended = withReply(new Map(), reply(20, false, [0, 0], [10, 10]), 20);
  const running = withReply(new Map(), reply(1018, true, [1008, 0], [1018, 20]), 18);
  const all = [...ended.values(), ...running.values()];
  expect(totals(all, 20).map(({ cpus }) => cpus)).toEqual([1, 1, 3, 2, 2]);
  expect(totalAt(all, 60).cpus, "the agent is silent").toBe(0);
});

test("a container that replies omit ends, and is forgotten with its last point", () => {
  const running = withReply(new Map(), reply(2, true, [0, 0], [2, 2]), 2);
  const ended = withReply(running, { timestamp: 5 }, 5);
  expect(totals([...ended.values()], 5).map(({ cpus }) => cpus)).toEqual([1, 0]);
  expect(withReply(ended, { timestamp: 0 }, 5 + HISTORY_SECS).size).toBe(0);
});
