import { Chart } from "../components/Chart";
import { formatBytes, formatCores, formatNumber, MEBIBYTE } from "../format";
import { type Total, totals } from "../usage/series";
import { type AppStatus, amountOf } from "./model";
import type { AppUsage } from "./useAppUsage";

/** Charts the sums over an app's instances. */
export function UsageCharts({ status, usage }: { status: AppStatus; usage: AppUsage }) {
  const { app, instances } = status;
  const points = totals(usage.series, usage.now);
  const measured = usage.byInstance.size;
  const note =
    measured < instances.length
      ? `${measured} of ${instances.length} instances measured`
      : undefined;
  const counted = measured || instances.length;
  const cpus = counted * amountOf(app, "cpus");
  const memory = counted * amountOf(app, "mem") * MEBIBYTE;
  const label = (amount: string) => (counted > 0 ? `of ${amount} requested` : undefined);
  // While no agent answers, an empty sum does not mean that the app uses nothing.
  const isUnknown = measured === 0 && instances.length > 0;
  const read = (name: keyof Total) => (point: Total) =>
    isUnknown && point.memory === 0 ? null : point[name];
  if (points.length === 0 && instances.length === 0) return null;
  return (
    <>
      <div className="grid">
        <Chart
          title="CPU"
          note={note}
          points={points}
          series={[{ label: label(formatNumber(cpus)), value: read("cpus") }]}
          limit={cpus}
          format={formatCores}
        />
        <Chart
          title="Memory"
          note={note}
          points={points}
          series={[{ label: label(formatBytes(memory)), value: read("memory") }]}
          limit={memory}
          format={formatBytes}
        />
        {usage.series.some(({ lastSample }) => lastSample?.run_delay_ns) && (
          <Chart
            title="Run-queue delay"
            note={note}
            points={points}
            series={[{ label: "spent waiting for a CPU", value: read("runDelayMs") }]}
            format={(delay) => `${delay.toFixed(1)} ms/s`}
          />
        )}
      </div>
      {usage.error && <p className="muted">The usage is incomplete: {usage.error.message}</p>}
    </>
  );
}
