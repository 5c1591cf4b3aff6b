import { Link } from "wouter";
import type { TaskDetail } from "../api/protocol";
import { Card } from "../components/Card";
import { Notice } from "../components/Notice";
import { Time } from "../components/Time";
import { firstLine, formatConstant } from "../format";
import { agentPath, taskPath } from "../paths";
import { QUESTION } from "./Answer";

const EXPECTED_STATES = ["TASK_RUNNING", "TASK_FINISHED", "TASK_KILLING", "TASK_KILLED"];

/** Shows nothing unless the task waits, has failed, or is lost. */
export function TaskExplanation({ task }: { task: TaskDetail }) {
  if (EXPECTED_STATES.includes(task.state)) return null;
  const status = task.statuses.at(-1);
  const age = status?.time && (
    <span className="muted">
      Reported <Time at={status.time} />
    </span>
  );
  return (
    <Card title={QUESTION} actions={age}>
      <div className="answer stack">
        <Notice tone={task.endedAt ? "bad" : "busy"}>
          {firstLine(status?.message ?? "") || formatConstant(status?.reason ?? task.state)}
        </Notice>
        <p className="muted">
          <NextStep task={task} />
        </p>
      </div>
    </Card>
  );
}

function NextStep({ task }: { task: TaskDetail }) {
  if (task.statuses.at(-1)?.outOfMemory) return "Give the task more memory.";
  if (task.statuses.at(-1)?.reason === "REASON_CONTAINER_PREEMPTED")
    return "To avoid eviction, use regular resources and a role that is not preemptible.";
  const agent = <Link href={agentPath(task.agentId)}>{task.hostname || "its agent"}</Link>;
  switch (task.state) {
    case "TASK_STAGING":
    case "TASK_STARTING":
      return <>The task waits for {agent} to prepare its image, files and container.</>;
    case "TASK_ERROR":
      return "The task was rejected. Correct its definition or its permissions.";
    case "TASK_FAILED":
      return (
        <>
          The <Link href={`${taskPath(task)}/logs`}>last lines of its output</Link> may say more.
        </>
      );
    default:
      return <>Check that {agent} runs and can reach the masters.</>;
  }
}
