import { Binary, File, RefreshCw } from "lucide-react";
import { useEffect, useState } from "react";
import type { FileRef, TaskRow } from "../api/protocol";
import { IconButton } from "../components/Button";
import { Empty, Failure, Loading } from "../components/Placeholder";
import { errorMessage, formatBytes } from "../format";
import { plainText } from "../logs/ansi";
import { DownloadLink } from "./DownloadLink";
import { readRange } from "./read";

/** Browsers lay out this much text without a noticeable pause. */
const PREVIEW_BYTES = 128 * 1024;

/** Shows every file as text, because a task chooses the content and the name. */
export function FilePreview({ task, path }: { task: TaskRow; path: string }) {
  const [attempt, setAttempt] = useState(0);
  return (
    <div className="file-preview">
      <header className="row">
        <h2 className="truncate">{plainText(path).replaceAll("/", " / ")}</h2>
        <IconButton icon={RefreshCw} label="Read again" onClick={() => setAttempt(attempt + 1)} />
        <DownloadLink task={task} path={path} label="Download" />
      </header>
      <Content key={attempt} frameworkId={task.frameworkId} taskId={task.taskId} path={path} />
    </div>
  );
}

function Content({ frameworkId, taskId, path }: FileRef) {
  const [{ data, error }, setResult] = useState<{ data?: Uint8Array; error?: unknown }>({});
  useEffect(() => {
    const range = { frameworkId, taskId, path, offset: 0, length: PREVIEW_BYTES + 1 };
    readRange(range).then(setResult, (error: unknown) => setResult({ error }));
  }, [frameworkId, taskId, path]);

  if (error) return <Failure title="Could not read the file">{errorMessage(error)}</Failure>;
  if (!data) return <Loading />;
  if (data.length === 0) return <Empty icon={File} title="The file is empty" />;
  if (data.includes(0)) return <Empty icon={Binary} title="Binary files have no preview" />;

  const lines = new TextDecoder().decode(data).trimEnd().split("\n").map(plainText);
  return (
    <>
      <section aria-label="File content" tabIndex={0}>
        <pre aria-hidden>{lines.map((_, index) => index + 1).join("\n")}</pre>
        <pre>{lines.join("\n")}</pre>
      </section>
      {data.length > PREVIEW_BYTES && (
        <footer className="muted">
          The preview ends after {formatBytes(PREVIEW_BYTES)}. Download the file to read the rest.
        </footer>
      )}
    </>
  );
}
