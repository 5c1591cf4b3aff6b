import { Segments } from "../components/Filters";
import { Loaded } from "../components/Loaded";
import { Notice } from "../components/Notice";
import { formatNumber } from "../format";
import { useLastValue } from "../hooks/useLastValue";
import { useQueryParameter } from "../hooks/useQueryParameter";
import { LogViewer } from "../logs/LogViewer";
import { type AppProps, useAppTasks } from "./api";
import { shortTaskId } from "./paths";

/** Each task takes two streams through the master. */
const TASKS_MAX = 20;

const SCOPES = [
  { value: "active", label: "Active" },
  { value: "all", label: "All tasks" },
];

export function AppLogs(props: AppProps) {
  const { app, ready, instances } = props.status;
  // The output of a job, or of an app that keeps crashing, is in the tasks that have ended.
  const [scope, setScope] = useQueryParameter(
    "tasks",
    app.mezzo.job || ready === 0 ? "all" : "active",
  );
  const { data, error } = useAppTasks(props, TASKS_MAX, scope === "all" ? undefined : scope);
  // A new leader knows no tasks until their agents have returned. The lines stay in the meantime.
  const known = useLastValue(data?.total === 0 && instances.length > 0 ? undefined : data);
  return (
    <Loaded remote={{ data: known ?? data, error }}>
      {({ rows, total }) => (
        <>
          {total > TASKS_MAX && (
            <Notice tone="idle">
              This is the output of the newest {TASKS_MAX} of {formatNumber(total)} tasks.
            </Notice>
          )}
          <LogViewer
            tasks={rows.toReversed().map((task) => ({ ...task, label: shortTaskId(task.taskId) }))}
          >
            <Segments label="Tasks" value={scope} options={SCOPES} onChange={setScope} />
          </LogViewer>
        </>
      )}
    </Loaded>
  );
}
