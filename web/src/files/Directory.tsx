import { File, Folder, FolderOpen } from "lucide-react";
import { useState } from "react";
import { useCall } from "../api/hooks";
import type { FileEntry, TaskRef } from "../api/protocol";
import { Loaded } from "../components/Loaded";
import { formatBytes, formatNumber } from "../format";
import { plainText } from "../logs/ansi";

/** Number of entries that are rendered at first, and for each click on "more". */
const PAGE_ENTRIES = 200;

interface NodeProps {
  task: TaskRef;
  /** Relative to the sandbox. */
  path: string;
  selected: string;
  onSelect: (path: string) => void;
}

export function Directory(props: NodeProps) {
  const { frameworkId, taskId } = props.task;
  const listing = useCall("listFiles", { frameworkId, taskId, path: props.path });
  return <Loaded remote={listing}>{(entries) => <Entries {...props} entries={entries} />}</Loaded>;
}

function Entries({ entries, path, ...tree }: NodeProps & { entries: FileEntry[] }) {
  const [count, setCount] = useState(PAGE_ENTRIES);
  if (entries.length === 0) return <p className="muted">Empty directory</p>;
  return (
    <ul>
      {entries
        .toSorted(directoriesFirst)
        .slice(0, count)
        .map((entry) => {
          const Node = entry.directory ? DirectoryNode : FileNode;
          return (
            <Node
              key={entry.name}
              {...tree}
              entry={entry}
              path={path ? `${path}/${entry.name}` : entry.name}
            />
          );
        })}
      {entries.length > count && (
        <li>
          <button type="button" className="muted" onClick={() => setCount(count + PAGE_ENTRIES)}>
            {formatNumber(entries.length - count)} more…
          </button>
        </li>
      )}
    </ul>
  );
}

function DirectoryNode({ entry, ...node }: NodeProps & { entry: FileEntry }) {
  const [isOpen, setOpen] = useState(node.selected.startsWith(`${node.path}/`));
  return (
    <li>
      <button type="button" aria-expanded={isOpen} onClick={() => setOpen(!isOpen)}>
        {isOpen ? <FolderOpen /> : <Folder />}
        <span className="truncate">{plainText(entry.name)}</span>
      </button>
      {isOpen && <Directory {...node} />}
    </li>
  );
}

function FileNode({ entry, path, selected, onSelect }: NodeProps & { entry: FileEntry }) {
  return (
    <li>
      <button type="button" aria-current={path === selected} onClick={() => onSelect(path)}>
        <File />
        <span className="truncate">{plainText(entry.name)}</span>
        <small className="muted">{formatBytes(entry.size)}</small>
      </button>
    </li>
  );
}

function directoriesFirst(left: FileEntry, right: FileEntry): number {
  return Number(right.directory) - Number(left.directory) || left.name.localeCompare(right.name);
}
