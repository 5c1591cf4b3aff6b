import { SilentFor } from "../agents/Silence";
import { Badge, type Tone } from "../components/Badge";
import { formatConstant } from "../format";

const TONES: Partial<Record<string, Tone>> = {
  TASK_STAGING: "busy",
  TASK_STARTING: "busy",
  TASK_RUNNING: "good",
  TASK_KILLING: "busy",
  TASK_FINISHED: "idle",
  TASK_KILLED: "idle",
  TASK_UNREACHABLE: "warning",
  TASK_UNKNOWN: "warning",
};

function taskTone(state: string): Tone {
  return TONES[state] ?? "bad";
}

interface TaskStateProps {
  task: { state: string; healthy?: boolean | null; silentSince?: number | null };
}

export function TaskState({ task }: TaskStateProps) {
  if (task.silentSince) {
    return (
      <Badge tone="warning">
        Unknown
        <SilentFor since={task.silentSince} />
      </Badge>
    );
  }
  if (task.state === "TASK_RUNNING" && task.healthy === false) {
    return <Badge tone="warning">Unhealthy</Badge>;
  }
  return <Badge tone={taskTone(task.state)}>{formatConstant(task.state)}</Badge>;
}
