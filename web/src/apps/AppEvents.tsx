import { Link } from "wouter";
import type { TaskRow } from "../api/protocol";
import { Badge, type Tone } from "../components/Badge";
import { Loaded } from "../components/Loaded";
import { type Column, Table } from "../components/Table";
import { Time } from "../components/Time";
import { formatConstant } from "../format";
import { taskPath } from "../paths";
import { type AppProps, useAppTasks, useScheduler } from "./api";
import type { Timestamp } from "./model";
import { shortInstanceId } from "./paths";

const EVENTS_MAX = 100;
/** All other ends are failures. */
const END_TONES: Record<string, Tone> = { TASK_FINISHED: "good", TASK_KILLED: "idle" };

interface AppEvent {
  /** Unix time in seconds. */
  time: number;
  tone: Tone;
  title: string;
  task?: TaskRow;
  message?: string;
}

const COLUMNS: Column<AppEvent>[] = [
  { title: "Event", width: 135, cell: ({ tone, title }) => <Badge tone={tone}>{title}</Badge> },
  {
    title: "Instance",
    width: 90,
    cell: ({ task }) =>
      task && (
        <Link className="mono" href={taskPath(task)}>
          {shortInstanceId(task.taskId)}
        </Link>
      ),
  },
  { title: "Agent", width: 200, from: "wide", cell: ({ task }) => task?.hostname },
  {
    title: "Message",
    from: "medium",
    cell: ({ message }) => (
      <span className="muted" title={message}>
        {message}
      </span>
    ),
  },
  { title: "Time", width: 100, align: "right", cell: ({ time }) => <Time at={time} /> },
];

/** Derives the events from tasks and versions, because the scheduler's event stream has no past. */
export function AppEvents(props: AppProps) {
  const tasks = useAppTasks(props, EVENTS_MAX);
  const history = useScheduler<{ versions: Timestamp[] }>(
    `/v2/apps${props.status.app.id}/versions`,
  );
  return (
    <Loaded remote={tasks}>
      {({ rows }) => (
        <Table
          label="Events"
          columns={COLUMNS}
          rows={newestEvents(rows, history.data?.versions ?? [])}
          rowKey={({ time, title, task }) => `${time} ${title} ${task?.key}`}
        />
      )}
    </Loaded>
  );
}

function newestEvents(tasks: TaskRow[], versions: Timestamp[]): AppEvent[] {
  const events = versions.map((version): AppEvent => ({
    time: Date.parse(version) / 1000,
    tone: "busy",
    title: "New version",
  }));
  for (const task of tasks) {
    const { startedAt, endedAt, state, message } = task;
    const tone = END_TONES[state] ?? "bad";
    if (startedAt) events.push({ time: startedAt, tone: "good", title: "Started", task });
    if (endedAt) events.push({ time: endedAt, tone, title: formatConstant(state), task, message });
  }
  return events.sort((left, right) => right.time - left.time).slice(0, EVENTS_MAX);
}
