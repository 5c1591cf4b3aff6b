import { styledSpans } from "./ansi";
import type { LogEntry } from "./MergedLog";

/** `needle` is the searched text in lowercase. */
export function LogLine({ line, source, needle }: LogEntry & { needle: string }) {
  const { task, stream } = source;
  return (
    <div className="log-line" data-stream={stream}>
      {task.label && (
        <span className="log-label" title={`${stream} of ${task.taskId} on ${task.hostname}`}>
          {task.label}
        </span>
      )}
      <samp>
        {styledSpans(line.raw).map(({ text, colour, bold }, index) => (
          <span key={index} data-colour={colour} data-bold={bold}>
            <Highlighted text={text} needle={needle} />
          </span>
        ))}
      </samp>
    </div>
  );
}

function Highlighted({ text, needle }: { text: string; needle: string }) {
  const start = needle ? text.toLowerCase().indexOf(needle) : -1;
  if (start < 0) return text;
  const end = start + needle.length;
  return (
    <>
      {text.slice(0, start)}
      <mark>{text.slice(start, end)}</mark>
      {text.slice(end)}
    </>
  );
}
