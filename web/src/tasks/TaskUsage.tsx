import { useWatch } from "../api/hooks";
import type { TaskDetail, TaskStatistics } from "../api/protocol";
import { Chart } from "../components/Chart";
import { Loaded } from "../components/Loaded";
import { formatBytes, formatCores, formatNumber, formatRate, MEBIBYTE } from "../format";
import type { UsagePoint } from "../usage/series";
import { useUsage } from "../usage/useUsage";
import { Denials } from "./Denials";

const total = (count = 0) => `${formatNumber(count)} in total`;
const formatThroughput = (bytes: number) => `${formatBytes(bytes)}/s`;

/** Charts the recent usage of a task's container. */
export function TaskUsage({ task }: { task: TaskDetail }) {
  const { agentId, frameworkId, taskId } = task;
  const remote = useWatch("usage", { frameworkId, taskId });
  const latest = remote.data?.tasks?.[0];
  const containerId = latest?.container_id.value;
  const [history] = useUsage(containerId ? [{ agentId, frameworkId, containerId }] : []);
  const points = history?.series[0]?.points ?? [];
  const deniedConnections = latest?.statistics?.net_denied_connections;
  return (
    <Loaded remote={{ ...remote, error: remote.error ?? history?.error }}>
      {({ features_off = [] }) => (
        <>
          <div className="grid">
            <LimitCharts task={task} points={points} />
            {latest?.kernel && <KernelCharts kernel={latest.kernel} points={points} />}
            {deniedConnections !== undefined && (
              <Chart
                title="Denied connections"
                note={total(deniedConnections)}
                points={points}
                series={[{ value: (point) => point.deniedConnections }]}
                format={formatRate}
              />
            )}
          </div>
          {latest?.denials && <Denials denials={latest.denials} />}
          {features_off.length > 0 && (
            <p className="muted">
              Some charts may be missing, because these kernel features are off on the agent:{" "}
              {features_off.map(({ name }) => name).join(", ")}.
            </p>
          )}
        </>
      )}
    </Loaded>
  );
}

function LimitCharts({ task, points }: { task: TaskDetail; points: UsagePoint[] }) {
  const { cpus = 0, mem = 0 } = { ...task.resources, ...task.limits };
  const kind = (resource: string) => (resource in task.limits ? "allowed" : "requested");
  return (
    <>
      <Chart
        title="CPU"
        points={points}
        series={[
          { label: `of ${formatNumber(cpus)} ${kind("cpus")}`, value: (point) => point.cpus },
        ]}
        limit={cpus}
        format={formatCores}
      />
      <Chart
        title="Memory"
        points={points}
        series={[
          {
            label: `of ${formatBytes(mem * MEBIBYTE)} ${kind("mem")}`,
            value: (point) => point.memory,
          },
        ]}
        limit={mem * MEBIBYTE}
        format={formatBytes}
      />
    </>
  );
}

interface KernelChartsProps {
  kernel: NonNullable<TaskStatistics["kernel"]>;
  points: UsagePoint[];
}

/** Leaves out the counters that the agent does not measure, because a flat line would claim a zero. */
function KernelCharts({ kernel, points }: KernelChartsProps) {
  const { scheduler, tcp_retransmits, network, block, ports, device_denials } = kernel;
  return (
    <>
      {scheduler && (
        <Chart
          title="Run-queue delay"
          points={points}
          series={[{ label: "spent waiting for a CPU", value: (point) => point.runDelayMs }]}
          format={(delay) => `${delay.toFixed(1)} ms/s`}
        />
      )}
      {tcp_retransmits !== undefined && (
        <Chart
          title="TCP retransmits"
          note={total(tcp_retransmits)}
          points={points}
          series={[{ value: (point) => point.retransmits }]}
          format={formatRate}
        />
      )}
      {network && (
        <Chart
          title="Network"
          points={points}
          series={[
            { label: "in", value: (point) => point.bytesIn },
            { label: "out", value: (point) => point.bytesOut },
          ]}
          format={formatThroughput}
        />
      )}
      {block && (
        <Chart
          title="Disk"
          points={points}
          series={[
            { label: "read", value: (point) => point.bytesRead },
            { label: "written", value: (point) => point.bytesWritten },
          ]}
          format={formatThroughput}
        />
      )}
      {ports && (
        <Chart
          title="Denied ports"
          note={total(ports.denials)}
          points={points}
          series={[{ value: (point) => point.deniedPorts }]}
          format={formatRate}
        />
      )}
      {device_denials !== undefined && (
        <Chart
          title="Denied devices"
          note={total(device_denials)}
          points={points}
          series={[{ value: (point) => point.deniedDevices }]}
          format={formatRate}
        />
      )}
    </>
  );
}
