import { useNow } from "../hooks/useNow";
import { HISTORY_SECS, pointAt, type Series, type Total, totalAt } from "../usage/series";
import { useUsage } from "../usage/useUsage";
import { type AppProps, useAppTasks } from "./api";
import { instanceIdOf, taskIdPrefix } from "./paths";

/** Maximum number of agents that a page asks. Each answer costs the leading master a connection. */
const AGENTS_MAX = 20;
/** Number of active tasks, and of ended tasks, among which those agents are chosen. */
const TASKS_MAX = 200;

export interface AppUsage {
  now: number;
  series: Series[];
  /** The present usage of each measured instance, by `instanceIdOf`. */
  byInstance: Map<string, Total>;
  /** The failure of an agent that runs an instance. */
  error?: Error;
}

/** Follows the usage of an app's tasks, including the tasks that have recently ended. */
export function useAppUsage(props: AppProps): AppUsage {
  const now = useNow();
  const active = useAppTasks(props, TASKS_MAX, "active").data?.rows ?? [];
  const ended = useAppTasks(props, TASKS_MAX, "ended").data?.rows ?? [];
  const recent = ended.filter(({ endedAt }) => (endedAt ?? now) > now - HISTORY_SECS);
  const agentIds = [...new Set([...active, ...recent].map(({ agentId }) => agentId))];
  const tasks = { frameworkId: props.frameworkId, taskIdPrefix: taskIdPrefix(props.status.app.id) };
  const agents = useUsage(
    agentIds
      .slice(0, AGENTS_MAX)
      .sort()
      .map((agentId) => ({ agentId, ...tasks })),
  );

  // An agent without root measures nothing, and a flat line would claim a zero.
  const series = agents
    .flatMap(({ series }) => series)
    .filter(({ lastSample }) => lastSample?.memory_bytes);
  const running = series.filter((container) => pointAt(container, now));
  const instances = Map.groupBy(running, ({ taskId }) => instanceIdOf(taskId));
  const needed = agents.filter(({ agentId }) => active.some((task) => task.agentId === agentId));
  return {
    now,
    series,
    byInstance: new Map(
      Array.from(instances, ([id, containers]) => [id, totalAt(containers, now)]),
    ),
    error: needed.find(({ error }) => error)?.error,
  };
}
