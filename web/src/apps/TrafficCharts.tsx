import { useEffect } from "react";
import { Chart } from "../components/Chart";
import { formatMilliseconds, formatNumber, formatPercent, formatRate } from "../format";
import { useSchedulerOnce } from "./api";
import type { TrafficHistory } from "./model";

/** Traffic is not among the changes that the scheduler announces, so the page asks again. */
const RELOAD_MS = 5_000;

/** Charts the requests that the routers have received for an app. */
export function TrafficCharts({ id }: { id: string }) {
  const {
    data,
    error,
    updatedAt = 0,
    reload,
  } = useSchedulerOnce<TrafficHistory>(`/mezzo/v1/traffic${id}`);
  useEffect(() => {
    const timer = setTimeout(reload, RELOAD_MS);
    return () => clearTimeout(timer);
  }, [updatedAt]);

  if (error) return <p className="muted">The traffic is unknown: {error.message}</p>;
  const { samples = [], intervalSeconds = 1 } = data ?? {};
  const points = samples.map((sample, index) => ({
    ...sample,
    time: updatedAt - (samples.length - index) * intervalSeconds,
  }));
  const requests = samples.reduce((sum, sample) => sum + sample.requests, 0);
  const errors = samples.reduce((sum, sample) => sum + sample.errors, 0);
  return (
    <div className="grid">
      <Chart
        title="Requests"
        note={`${formatNumber(requests)} in total`}
        points={points}
        series={[{ value: (point) => point.requests / intervalSeconds }]}
        format={formatRate}
      />
      <Chart
        title="Errors"
        note={
          errors > 0
            ? `${formatNumber(errors)} in total, ${formatPercent(Math.min(errors / requests, 1))}`
            : "None"
        }
        tone={errors > 0 ? "bad" : undefined}
        points={points}
        series={[{ value: (point) => point.errors / intervalSeconds }]}
        format={formatRate}
      />
      <Chart
        title="Latency"
        note="Until the response begins"
        points={points}
        series={[
          { label: "mean", value: (point) => point.meanMs },
          { label: "p95", value: (point) => point.p95Ms },
        ]}
        format={formatMilliseconds}
      />
    </div>
  );
}
