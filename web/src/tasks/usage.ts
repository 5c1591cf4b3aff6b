import type { TaskStatistics } from "../api/protocol";

/** Usage between two samples. All values except `time` and `memory` are per second. */
export type UsagePoint = NonNullable<ReturnType<typeof usageBetween>>;

/** Turns the cumulative counters of consecutive samples into rates. */
export function usagePoints(samples: TaskStatistics[]): UsagePoint[] {
  return samples.flatMap((sample, index) => usageBetween(samples[index - 1], sample) ?? []);
}

function usageBetween(before: TaskStatistics | undefined, after: TaskStatistics) {
  if (!before?.statistics || !after.statistics) return undefined;
  const seconds = after.statistics.timestamp - before.statistics.timestamp;
  if (seconds <= 0) return undefined;

  // A counter can start again from zero when the agent restarts.
  const rate = (counter: (sample: TaskStatistics) => number | undefined) =>
    Math.max((counter(after) ?? 0) - (counter(before) ?? 0), 0) / seconds;

  return {
    time: after.statistics.timestamp,
    memory: after.statistics.mem_total_bytes ?? after.statistics.mem_rss_bytes ?? 0,
    cpus:
      rate(({ statistics }) => statistics?.cpus_user_time_secs) +
      rate(({ statistics }) => statistics?.cpus_system_time_secs),
    runDelayMs: rate(({ kernel }) => kernel?.scheduler?.run_delay_ns) / 1e6,
    retransmits: rate(({ kernel }) => kernel?.tcp_retransmits),
    bytesIn: rate((sample) => traffic(sample, "bytes_in")),
    bytesOut: rate((sample) => traffic(sample, "bytes_out")),
    bytesRead: rate(({ kernel }) => kernel?.block?.read_bytes),
    bytesWritten: rate(({ kernel }) => kernel?.block?.written_bytes),
    deniedConnections: rate(({ statistics }) => statistics?.net_denied_connections),
    deniedPorts: rate(({ kernel }) => kernel?.ports?.denials),
    deniedDevices: rate(({ kernel }) => kernel?.device_denials),
  };
}

function traffic({ kernel }: TaskStatistics, direction: "bytes_in" | "bytes_out"): number {
  const { ipv4 = {}, ipv6 = {} } = kernel?.network ?? {};
  return [...Object.values(ipv4), ...Object.values(ipv6)].reduce(
    (sum, counters) => sum + (counters[direction] ?? 0),
    0,
  );
}
