import { styledSpans } from "./ansi";
import type { LogEntry } from "./MergedLog";

const CLOCK = new Intl.DateTimeFormat("en", {
  month: "short",
  day: "2-digit",
  hour: "2-digit",
  minute: "2-digit",
  second: "2-digit",
  hourCycle: "h23",
});

interface LogLineProps extends LogEntry {
  /** The searched text in lowercase. */
  needle: string;
  onJump: (time: number) => void;
}

export function LogLine({ line, task, needle, onJump }: LogLineProps) {
  const { time, stream } = line;
  return (
    <div className="log-line" data-stream={stream}>
      {time !== null && <LineTime time={time} onJump={needle ? onJump : undefined} />}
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

function LineTime({ time, onJump }: { time: number; onJump?: (time: number) => void }) {
  const date = new Date(time);
  if (Number.isNaN(date.getTime())) return null;
  const local = CLOCK.format(date).replace(",", "");
  return (
    <time className="log-label" dateTime={date.toISOString()} title={date.toISOString()}>
      {onJump ? (
        <button type="button" title="Show all lines around this time" onClick={() => onJump(time)}>
          {local}
        </button>
      ) : (
        local
      )}
    </time>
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
