import { FileText } from "lucide-react";
import type { TaskRow } from "../api/protocol";
import { Empty } from "../components/Placeholder";
import { useQueryParameter } from "../hooks/useQueryParameter";
import { Directory } from "./Directory";
import { FilePreview } from "./FilePreview";
import "./files.css";

/** Shows the sandbox of a task as a tree, beside the selected file. */
export function TaskFiles({ task }: { task: TaskRow }) {
  const [selected, select] = useQueryParameter("path");
  return (
    <div className="files">
      <nav aria-label="Sandbox">
        <Directory task={task} path="" selected={selected} onSelect={select} />
      </nav>
      {selected ? (
        <FilePreview key={selected} task={task} path={selected} />
      ) : (
        <Empty icon={FileText} title="Select a file">
          The agent keeps the sandbox for some time after the task has ended.
        </Empty>
      )}
    </div>
  );
}
