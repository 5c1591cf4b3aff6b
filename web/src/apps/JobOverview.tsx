import { CalendarClock } from "lucide-react";
import { Badge } from "../components/Badge";
import { Card } from "../components/Card";
import { Loaded } from "../components/Loaded";
import { Meter } from "../components/Meter";
import { Empty } from "../components/Placeholder";
import { Stat, Stats } from "../components/Stats";
import { type Column, Table } from "../components/Table";
import { Time } from "../components/Time";
import { AppExplanation } from "../explain/AppExplanation";
import { formatDuration } from "../format";
import { useNow } from "../hooks/useNow";
import { Backups } from "../volumes/Backups";
import { ProjectVolumes } from "../volumes/ProjectVolumes";
import { type AppProps, useScheduler } from "./api";
import { Configuration } from "./Configuration";
import { Instances } from "./Instances";
import type { Job, Run } from "./model";
import { StateBadge } from "./states";
import { useAppUsage } from "./useAppUsage";

export function JobOverview({ job, ...props }: AppProps & { job: Job }) {
  const { app, instances, lastRun, nextRunAt } = props.status;
  const { schedule } = job;
  return (
    <>
      <AppExplanation status={props.status} />
      <Stats>
        <Stat label="Last run" detail={lastRun && <Time at={lastRun.startedAt} absolute />}>
          {lastRun ? <Time at={lastRun.startedAt} /> : "Never"}
        </Stat>
        <Stat
          label="Next run"
          detail={schedule ? `${schedule.cron} (${schedule.timeZone})` : "No schedule"}
        >
          {nextRunAt ? <Time at={nextRunAt} /> : "On request"}
        </Stat>
        <Stat
          label="Tasks per run"
          detail={job.gang ? "All together, as a gang" : `${job.parallelism} at a time`}
        >
          {job.completions}
        </Stat>
        <Stat label="Retries" detail="Before a run fails">
          {job.retries}
        </Stat>
      </Stats>
      <div className="split">
        <div className="stack">
          {instances.length > 0 && <JobInstances {...props} />}
          {app.mezzo.volumes && <ProjectVolumes id={app.id} />}
          {app.mezzo.volumes && <Backups id={app.id} />}
          <Runs id={app.id} completions={job.completions} />
        </div>
        <Configuration {...props} />
      </div>
    </>
  );
}

function JobInstances(props: AppProps) {
  return <Instances {...props} usage={useAppUsage(props).byInstance} />;
}

function Runs({ id, completions }: { id: string; completions: number }) {
  const runs = useScheduler<Run[]>(`/mezzo/v1/runs${id}`);
  const columns: Column<Run>[] = [
    { title: "Run", width: 70, cell: ({ number }) => <code>#{number}</code> },
    { title: "State", cell: (run) => <RunBadge {...run} /> },
    {
      title: "Completed tasks",
      from: "medium",
      cell: ({ succeeded, size = completions }) => (
        <Meter label="Completed tasks" value={succeeded} max={size}>
          {succeeded} / {size}
        </Meter>
      ),
    },
    { title: "Details", from: "wide", cell: describeRun },
    { title: "Failures", width: 80, align: "right", from: "medium", cell: ({ failed }) => failed },
    {
      title: "Duration",
      width: 90,
      align: "right",
      from: "medium",
      cell: (run) => <Duration {...run} />,
    },
    {
      title: "Started",
      width: 110,
      align: "right",
      cell: (run) => <Time at={run.launchedAt ?? run.startedAt} />,
    },
  ];
  return (
    <Card title="Runs" flush>
      <Loaded remote={runs}>
        {(rows) => (
          <Table
            label="Runs"
            columns={columns}
            rows={rows.toReversed()}
            rowKey={({ number }) => String(number)}
            empty={<Empty icon={CalendarClock} title="The job has not run yet" />}
          />
        )}
      </Loaded>
    </Card>
  );
}

function describeRun({ attempt, variables }: Run): string {
  const parts = [attempt && `Attempt ${attempt}`, variables && `with ${variables.join(", ")}`];
  return parts.filter(Boolean).join(" ");
}

function RunBadge({ state, waiting, interruption }: Run) {
  return (
    <span title={waiting?.reason ?? interruption}>
      {waiting ? (
        <Badge tone="idle">Queued, place {waiting.place}</Badge>
      ) : (
        <StateBadge state={state} />
      )}
    </span>
  );
}

function Duration({ startedAt, launchedAt, endedAt, waiting }: Run) {
  const now = useNow();
  if (waiting && !launchedAt) return null;
  const end = endedAt ? Date.parse(endedAt) / 1000 : now;
  return formatDuration(end - Date.parse(launchedAt ?? startedAt) / 1000);
}
