import { useWatch } from "../api/hooks";
import type { Overview } from "../api/protocol";
import { Chart } from "../components/Chart";
import { formatCount, formatNumber } from "../format";
import { CPUS, MEMORY } from "../resources";

export function AllocationCharts({ overview }: { overview: Overview }) {
  const { total, allocated, tasks, agents, frameworks, partial } = overview;
  const history = useWatch("history", {}).data ?? [];
  // The current values are newer than the last sample, even if the browser's clock is behind.
  const time = Math.max(Date.now() / 1000, history.at(-1)?.time ?? 0);
  const points = [...history, { time, cpus: allocated.cpus ?? 0, mem: allocated.mem ?? 0, tasks }];

  return (
    <div className="grid">
      {[CPUS, MEMORY].map(({ name, label, format }) => {
        const capacity = total[name] ?? 0;
        return (
          <Chart
            key={name}
            title={label}
            note={partial ? "In your roles" : `${format(capacity - (allocated[name] ?? 0))} free`}
            points={points}
            series={[
              {
                label: `of ${format(capacity)} allocated`,
                value: (point) => point[name],
              },
            ]}
            limit={partial ? undefined : capacity}
            format={format}
          />
        );
      })}
      <Chart
        title="Tasks"
        note={formatCount(agents.active ?? 0, "active agent")}
        points={points}
        series={[
          { label: `in ${formatCount(frameworks, "framework")}`, value: (point) => point.tasks },
        ]}
        format={formatNumber}
      />
    </div>
  );
}
