import { expect, test } from "vitest";
import { usagePoints } from "./usage";

const sample = (timestamp: number, tcp_retransmits: number) => ({
  statistics: { timestamp },
  kernel: { tcp_retransmits },
});

test("rates survive a repeated sample and a reset counter", () => {
  const points = usagePoints([sample(0, 10), sample(2, 16), sample(2, 16), sample(4, 1)]);
  expect(points).toMatchObject([
    { time: 2, retransmits: 3 },
    { time: 4, retransmits: 0 },
  ]);
});
