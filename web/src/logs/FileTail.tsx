import { RefreshCw, ScrollText } from "lucide-react";
import { type ReactNode, useEffect, useState } from "react";
import type { RequestError } from "../api/multiplexer";
import type { FileRef } from "../api/protocol";
import { IconButton } from "../components/Button";
import { Choice } from "../components/Filters";
import { Empty, Failure, Loading } from "../components/Placeholder";
import { readRange } from "../files/read";
import { plainText } from "./ansi";
import { splitLines } from "./lines";
import type { LogTask } from "./source";

const TAIL_BYTES = 32 * 1024;

interface FileTailProps {
  label: string;
  tasks: LogTask[];
  paths: string[];
  /** The explanation of an empty or missing file. */
  children?: ReactNode;
}

/** Shows the end of a file that the user chooses, by default of the last task. */
export function FileTail({ label, tasks, paths, children }: FileTailProps) {
  const [choice, setChoice] = useState("");
  const [attempt, setAttempt] = useState(0);
  const files = tasks.toReversed().flatMap(({ key, frameworkId, taskId, name, label = name }) =>
    paths.map((path) => ({
      value: `${key}/${path}`,
      label: paths.length > 1 ? `${label} ${path}` : label,
      file: { frameworkId, taskId, path },
    })),
  );
  const chosen = files.find(({ value }) => value === choice) ?? files[0];
  const empty = (
    <Empty icon={ScrollText} title="No output">
      {children}
    </Empty>
  );

  if (!chosen) return empty;
  return (
    <div className="log">
      <Content key={`${chosen.value} ${attempt}`} label={label} empty={empty} {...chosen.file} />
      <footer className="row">
        <Choice label="Task" value={chosen.value} options={files} onChange={setChoice} />
        <IconButton icon={RefreshCw} label="Read again" onClick={() => setAttempt(attempt + 1)} />
      </footer>
    </div>
  );
}

function Content(props: FileRef & { label: string; empty: ReactNode }) {
  const { frameworkId, taskId, path, label, empty } = props;
  const [{ data, error }, setResult] = useState<{ data?: Uint8Array; error?: RequestError }>({});
  useEffect(() => {
    const range = { frameworkId, taskId, path, offset: -TAIL_BYTES, length: TAIL_BYTES };
    readRange(range).then(setResult, (error: RequestError) => setResult({ error }));
  }, [frameworkId, taskId, path]);

  if (error?.status === 404 || data?.length === 0) return empty;
  if (error) return <Failure title="Could not read the output">{error.message}</Failure>;
  if (!data) return <Loading />;
  return (
    <pre ref={scrollToEnd} className="log-tail" role="log" aria-label={label} tabIndex={0}>
      {splitLines(new TextDecoder().decode(data)).map(plainText).join("\n")}
    </pre>
  );
}

function scrollToEnd(element: HTMLElement | null) {
  element?.scrollTo({ top: element.scrollHeight });
}
