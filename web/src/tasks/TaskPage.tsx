import { lazy, Suspense } from "react";
import { useLocation } from "wouter";
import { Silence } from "../agents/Silence";
import { connection } from "../api/connection";
import { usePermission, useWatch } from "../api/hooks";
import type { TaskDetail } from "../api/protocol";
import { ActionButton } from "../components/ActionButton";
import { MissingPage } from "../components/MissingPage";
import { Notice } from "../components/Notice";
import { Page } from "../components/Page";
import { TaskFiles } from "../files/TaskFiles";
import { shellQuote } from "../format";
import { useLastValue } from "../hooks/useLastValue";
import { impactOf } from "../harms/impact";
import { usePathSegments } from "../hooks/usePathSegments";
import { useShortcuts } from "../hooks/useShortcuts";
import { TaskLogs } from "../logs/TaskLogs";
import { agentPath, taskPath } from "../paths";
import { ResizeTask } from "./ResizeTask";
import { TaskState } from "./TaskState";
import { TaskSummary } from "./TaskSummary";
import { TaskList } from "./TaskTable";

const TaskTerminal = lazy(() => import("../terminal/TaskTerminal"));

const LIST = { label: "Tasks", href: "/tasks" };
const COMMANDS: Partial<Record<string, string>> = {
  logs: "logs --follow",
  files: "fs",
  exec: "exec",
};

export default function TaskPage() {
  const [, frameworkId = "", taskId = "", tab = ""] = usePathSegments();
  const [, navigate] = useLocation();
  const path = taskPath({ frameworkId, taskId });
  // In a list of tasks, the key opens the logs of the focused row.
  useShortcuts(tab === "runs" || tab === "pod" ? {} : { l: () => navigate(`${path}/logs`) });
  useShortcuts({ e: () => navigate(`${path}/exec`) });

  const remote = useWatch("task", { frameworkId, taskId });
  // A new leader knows the task only after its agent has returned. The logs stay in the meantime.
  const task = useLastValue(remote.data ?? undefined);
  if (!task || taskPath(task) !== path)
    return <MissingPage kind="Task" id={taskId} list={LIST} remote={remote} />;

  return (
    <Page
      title={task.name || taskId}
      crumbs={[{ label: task.hostname || task.agentId, href: agentPath(task.agentId) }]}
      command={`mezzo ${COMMANDS[tab] ?? "explain task"} ${shellQuote(taskId)}`}
      status={<TaskState task={task} />}
      actions={
        task.endedAt === null && (
          <>
            <ResizeTask task={task} />
            <Kill task={task} />
          </>
        )
      }
      fill={tab !== ""}
      tabs={[
        { label: "Summary", href: path },
        { label: "Logs", href: `${path}/logs` },
        { label: "Files", href: `${path}/files` },
        { label: "Terminal", href: `${path}/exec` },
        { label: "Runs", href: `${path}/runs` },
        ...(task.pod ? [{ label: "Pod", href: `${path}/pod` }] : []),
      ]}
    >
      {remote.data === null && (
        <Notice tone="warning">
          The leading master does not know this task now. This is its last known state.
        </Notice>
      )}
      {task.silentSince && (
        <Notice tone="warning">
          The state of this task is unknown:{" "}
          <Silence host={task.hostname} since={task.silentSince} />
        </Notice>
      )}
      {tab === "" && <TaskSummary task={task} />}
      {tab === "logs" && <TaskLogs task={task} />}
      {tab === "files" && <TaskFiles task={task} />}
      {tab === "exec" && (
        <Suspense>
          <TaskTerminal key={path} frameworkId={frameworkId} taskId={taskId} />
        </Suspense>
      )}
      {tab === "runs" && <TaskList scope={{ name: task.name }} />}
      {tab === "pod" && task.pod && (
        <TaskList scope={{ frameworkId, agentId: task.agentId, pod: task.pod }} />
      )}
    </Page>
  );
}

function Kill({ task }: { task: TaskDetail }) {
  const { frameworkId, taskId } = task;
  return (
    <ActionButton
      label="Kill"
      variant="danger"
      title={`Kill ${task.name}?`}
      command={`mezzo kill ${shellQuote(taskId)}`}
      denied={usePermission("teardown_frameworks", task.frameworkPrincipal, task.role)}
      plan={() => impactOf({ action: "killTask", frameworkId, taskId }, task.frameworkName)}
      run={() => connection.call("killTask", { frameworkId, taskId })}
    >
      <p>
        The task gets its stop signal, and SIGKILL after its grace period. Its framework may start a
        replacement.
      </p>
      {task.pod && <p>The other tasks of its group in the pod are then killed too.</p>}
    </ActionButton>
  );
}
