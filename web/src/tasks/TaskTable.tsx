import { Box } from "lucide-react";
import { Link } from "wouter";
import type { Filter, TaskRow } from "../api/protocol";
import { Copy } from "../components/Copy";
import { ListFilter } from "../components/ListFilter";
import { Empty } from "../components/Placeholder";
import { Time } from "../components/Time";
import { type WindowColumn, WindowTable } from "../components/WindowTable";
import { shortTaskId } from "../format";
import { frameworkPath, taskPath } from "../paths";
import { resourceColumns } from "../resources";
import { TaskState } from "./TaskState";

const COLUMNS: WindowColumn<TaskRow>[] = [
  { title: "Task", sortBy: "name", cell: (task) => <TaskName task={task} /> },
  { title: "State", sortBy: "state", width: 150, cell: (task) => <TaskState task={task} /> },
  {
    title: "Framework",
    width: 150,
    from: "wide",
    cell: (task) => <Link href={frameworkPath(task.frameworkId)}>{task.frameworkName}</Link>,
  },
  {
    title: "Address",
    width: 200,
    from: "medium",
    cell: ({ hostname, ports: [port] }) => <Copy text={port ? `${hostname}:${port}` : hostname} />,
  },
  ...resourceColumns((task: TaskRow) => task.resources),
  {
    title: "Started",
    sortBy: "time",
    width: 112,
    align: "right",
    from: "wide",
    cell: ({ startedAt }) => startedAt && <Time at={startedAt} />,
  },
];

function TaskName({ task: { name, taskId } }: { task: TaskRow }) {
  return (
    <>
      {name} <code className="muted">{shortTaskId(name, taskId)}</code>
    </>
  );
}

export function TaskTable({ filter }: { filter: Filter }) {
  return (
    <WindowTable
      label="Tasks"
      table="tasks"
      filter={filter}
      columns={COLUMNS}
      href={taskPath}
      logsHref={(task) => `${taskPath(task)}/logs`}
      empty={
        <Empty icon={Box} title="No tasks in this view">
          Apps, jobs and <code>mezzo run</code> start tasks.
        </Empty>
      }
    />
  );
}

/** Lists the tasks within `scope`, below the controls that filter them further. */
export function TaskList({ scope }: { scope?: Filter }) {
  return (
    <ListFilter label="Filter by name or id" states={["all", "active", "ended", "TASK_FAILED"]}>
      {(filter) => <TaskTable filter={{ ...filter, ...scope }} />}
    </ListFilter>
  );
}
