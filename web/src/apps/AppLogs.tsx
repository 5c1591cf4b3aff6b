import { useMemo } from "react";
import type { Filter, TaskRow } from "../api/protocol";
import { useWindow } from "../api/useWindow";
import { Copy } from "../components/Copy";
import { Segments } from "../components/Filters";
import { Loaded } from "../components/Loaded";
import { Notice } from "../components/Notice";
import { formatNumber, shellQuote } from "../format";
import { useLastValue } from "../hooks/useLastValue";
import { useQueryParameter } from "../hooks/useQueryParameter";
import { LogViewer } from "../logs/LogViewer";
import { patternOf } from "../logs/source";
import { type AppProps, useAppPage, useScheduler } from "./api";
import { type AppStatus, kindOf } from "./model";
import { appOfTask, groupTaskIdPrefix, shortTaskId, taskIdPrefix } from "./paths";

/** Each active task takes a stream through the master. */
const ACTIVE_MAX = 50;
/** The size of the largest window. An ended task is read only when the view reaches its time. */
const ENDED_MAX = 500;

const SCOPES = [
  { value: "active", label: "Active" },
  { value: "all", label: "All tasks" },
];

export function AppLogs({ status, frameworkId }: AppProps) {
  const filter = { frameworkId, idPrefix: taskIdPrefix(status.app.id) };
  const command = `mezzo ${kindOf(status.app)} logs ${status.app.id}`;
  return <Logs command={command} apps={[status]} filter={filter} labelOf={shortTaskId} />;
}

export function ProjectLogs({ group }: { group: string }) {
  const info = useScheduler<{ frameworkId?: string }>("/v2/info");
  const page = useAppPage({ group, text: "" });
  // The lines stay on the screen while the scheduler is unavailable.
  const frameworkId = useLastValue(info.data?.frameworkId);
  const apps = useLastValue(page.data)?.apps;

  const filter = { frameworkId, idPrefix: groupTaskIdPrefix(group) };
  const labelOf = (id: string) => `${appOfTask(id)?.slice(group.length + 1)} ${shortTaskId(id)}`;
  return (
    <Loaded remote={{ data: frameworkId ? apps : undefined, error: info.error ?? page.error }}>
      {(apps) => (
        <Logs command={`mezzo app logs ${group}`} apps={apps} filter={filter} labelOf={labelOf} />
      )}
    </Loaded>
  );
}

interface LogsProps {
  command: string;
  apps: AppStatus[];
  filter: Filter;
  labelOf: (taskId: string) => string;
}

function Logs({ command, apps, filter, labelOf }: LogsProps) {
  const [search] = useQueryParameter("search");
  const [time] = useQueryParameter("at");
  // The output of a job, or of an app that keeps crashing, is in the tasks that have ended.
  const needsEnded = search || time || apps.some(({ app, ready }) => app.mezzo.job || ready === 0);
  const [scope, setScope] = useQueryParameter("tasks", needsEnded ? "all" : "active");

  const { data, error } = useTasks(filter, scope === "all");
  // A new leader knows no tasks until their agents have returned. The lines stay in the meantime.
  const hasInstances = apps.some(({ instances }) => instances.length > 0);
  const known = useLastValue(data?.rows.length === 0 && hasInstances ? undefined : data);
  return (
    <Loaded remote={{ data: known ?? data, error }}>
      {({ rows, omitted }) => (
        <>
          {omitted > 0 && (
            <Notice tone="idle">
              This is the output of the newest {rows.length} of{" "}
              {formatNumber(rows.length + omitted)} tasks.
            </Notice>
          )}
          <LogViewer tasks={withLabels(rows, labelOf)}>
            <Segments label="Tasks" value={scope} options={SCOPES} onChange={setScope} />
          </LogViewer>
          {(search || time) && <ForgottenTasks command={command} search={search} />}
        </>
      )}
    </Loaded>
  );
}

/** All apps share the master's history, so another app's crash loop can displace a task. */
function ForgottenTasks({ command, search }: { command: string; search: string }) {
  const grep = search && ` --grep ${shellQuote(patternOf(search))}`;
  return (
    <p className="muted">
      The master may have forgotten older tasks. To ask the agents for them, run{" "}
      <Copy text={`${command} --since 7d${grep}`} />
    </p>
  );
}

/** Labels have the same length, so that the lines of all tasks begin in one column. */
function withLabels(tasks: TaskRow[], labelOf: (taskId: string) => string) {
  const length = Math.max(...tasks.map(({ taskId }) => labelOf(taskId).length));
  return tasks.map((task) => ({ ...task, label: labelOf(task.taskId).padEnd(length) }));
}

/** Follows two lists, so that the tasks of a crash loop cannot displace an old, running task. */
function useTasks(filter: Filter, includesEnded: boolean) {
  const list = { table: "tasks", first: 0 } as const;
  const active = useWindow({ ...list, filter: { ...filter, state: "active" }, count: ACTIVE_MAX });
  const ended = useWindow({ ...list, filter: { ...filter, state: "ended" }, count: ENDED_MAX });

  const data = useMemo(() => {
    if (!active.data || !ended.data) return undefined;
    const lists = includesEnded ? [active.data, ended.data] : [active.data];
    // A task that has just ended can be in both lists.
    const tasks = new Map(lists.flatMap(({ rows }) => rows).map((task) => [task.key, task]));
    const omitted = lists.reduce((sum, { rows, total }) => sum + total - rows.length, 0);
    return { rows: [...tasks.values()].reverse(), omitted };
  }, [active.data, ended.data, includesEnded]);
  return { data, error: active.error ?? ended.error };
}
