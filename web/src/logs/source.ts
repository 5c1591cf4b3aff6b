import type { TaskRow } from "../api/protocol";

export const STREAMS = ["stdout", "stderr"] as const;

export interface LogTask extends TaskRow {
  /** Tells the task's lines from the lines of other tasks. */
  label?: string;
}

export interface LogSource {
  key: string;
  task: LogTask;
  stream: (typeof STREAMS)[number];
}

/** Returns the files of the tasks that have a sandbox. An empty `only` selects both streams. */
export function logSources(tasks: LogTask[], only: string): LogSource[] {
  const streams = STREAMS.filter((stream) => !only || stream === only);
  return tasks
    .filter((task) => task.state !== "TASK_STAGING")
    .flatMap((task) => streams.map((stream) => ({ key: `${task.key}/${stream}`, task, stream })));
}
