/** Turns the cumulative samples of agents into the points of charts. */

import type { UsageHistory, UsageSample } from "../api/protocol";

/** The time for which agents keep their samples. */
export const HISTORY_SECS = 900;
/** Distance between the points of a sum. */
const STEP_SECS = 5;
/** Time for which the last point of a running container stands for its present usage. */
const FRESH_SECS = 15;

/** Usage between two samples. All values except the times and `memory` are per second. */
export type UsagePoint = ReturnType<typeof usageBetween>;
export type Total = Pick<UsagePoint, "time" | "cpus" | "memory" | "runDelayMs">;

/** The usage of one container. */
export interface Series {
  taskId: string;
  isRunning: boolean;
  lastSample?: UsageSample;
  /** Oldest first, by the browser's clock. */
  points: UsagePoint[];
}

/** Returns the series of one agent by container id, after a reply that has arrived at `now`. */
export function withReply(old: Map<string, Series>, reply: UsageHistory, now: number) {
  const all = new Map<string, Series>();
  for (const [id, series] of old) {
    const points = series.points.filter(({ time }) => time > now - HISTORY_SECS);
    if (series.isRunning || points.length > 0) all.set(id, { ...series, isRunning: false, points });
  }
  for (const { container_id, task_id, running = false, samples } of reply.containers ?? []) {
    const points = all.get(container_id)?.points ?? [];
    let lastSample = all.get(container_id)?.lastSample;
    for (const sample of samples) {
      if (lastSample && sample.timestamp > lastSample.timestamp) {
        points.push(usageBetween(lastSample, sample, now - reply.timestamp));
      }
      lastSample = sample;
    }
    all.set(container_id, { taskId: task_id, isRunning: running, lastSample, points });
  }
  return all;
}

function usageBetween(before: UsageSample, after: UsageSample, clockOffset: number) {
  // A counter can start again from zero when the agent restarts.
  const rate = (counter: keyof UsageSample) =>
    Math.max((after[counter] ?? 0) - (before[counter] ?? 0), 0) /
    (after.timestamp - before.timestamp);
  return {
    since: before.timestamp + clockOffset,
    time: after.timestamp + clockOffset,
    memory: after.memory_bytes ?? 0,
    cpus: rate("cpu_ns") / 1e9,
    runDelayMs: rate("run_delay_ns") / 1e6,
    retransmits: rate("tcp_retransmits"),
    bytesIn: rate("bytes_in"),
    bytesOut: rate("bytes_out"),
    bytesRead: rate("read_bytes"),
    bytesWritten: rate("written_bytes"),
    deniedConnections: rate("denied_connections"),
    deniedPorts: rate("denied_ports"),
    deniedDevices: rate("denied_devices"),
  };
}

/** Returns nothing if the container did not run at `time`, or its agent has fallen silent. */
export function pointAt({ points, isRunning }: Series, time: number): UsagePoint | undefined {
  const last = points.at(-1);
  if (!last || time > last.time + (isRunning ? FRESH_SECS : 0)) return undefined;
  return points.findLast(({ since }) => since <= time);
}

export function totalAt(all: Series[], time: number): Total {
  const total = { time, cpus: 0, memory: 0, runDelayMs: 0 };
  for (const point of all.flatMap((series) => pointAt(series, time) ?? [])) {
    total.cpus += point.cpus;
    total.memory += point.memory;
    total.runDelayMs += point.runDelayMs;
  }
  return total;
}

/** Adds up containers that were sampled at different times, from the first sample until `now`. */
export function totals(all: Series[], now: number): Total[] {
  const first = Math.min(...all.flatMap(({ points }) => points[0]?.since ?? []));
  if (first === Infinity) return [];
  const start = Math.ceil(Math.max(first, now - HISTORY_SECS) / STEP_SECS) * STEP_SECS;
  const sums = [];
  for (let time = start; time < now; time += STEP_SECS) sums.push(totalAt(all, time));
  return [...sums, totalAt(all, now)];
}
