import { Download } from "lucide-react";
import type { TaskRow } from "../api/protocol";
import { apiUrl } from "../api/session";

interface DownloadLinkProps {
  task: TaskRow;
  path: string;
  label: string;
  /** Includes the rotated parts of `stdout` or `stderr`. */
  rotated?: boolean;
}

export function DownloadLink({ task, path, label, rotated = false }: DownloadLinkProps) {
  const query = { framework: task.frameworkId, task: task.taskId, path, rotated: String(rotated) };
  const href = apiUrl(`agents/${encodeURIComponent(task.agentId)}/download`, query);
  return (
    <a className="button" href={href} download>
      <Download />
      {label}
    </a>
  );
}
