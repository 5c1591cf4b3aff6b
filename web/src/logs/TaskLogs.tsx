import type { TaskRow } from "../api/protocol";
import { LogViewer } from "./LogViewer";

export function TaskLogs({ task }: { task: TaskRow }) {
  return <LogViewer tasks={[task]} />;
}
