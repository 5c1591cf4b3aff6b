import { Link } from "wouter";
import { Badge } from "../components/Badge";
import { Copy } from "../components/Copy";
import { Time } from "../components/Time";
import { capitalize, formatNumber } from "../format";
import {
  type Entry,
  KIND_LABELS,
  logsPath,
  newestFirst,
  subjectPath,
  timeOf,
  toneOf,
} from "./model";
import "./journal.css";

export function EntryList({ label, entries }: { label: string; entries: Entry[] }) {
  return (
    <ol className="journal" aria-label={label}>
      {newestFirst(entries).map((entry) => (
        <li key={entry.id}>
          <Badge tone={toneOf(entry)}>{KIND_LABELS[entry.kind]}</Badge>
          <Description entry={entry} />
          <Time at={timeOf(entry)} absolute />
        </li>
      ))}
    </ol>
  );
}

function Description({ entry }: { entry: Entry }) {
  const { subject, summary, author, count, hint, problem, firstTime, lastTime } = entry;
  const path = subjectPath(subject);
  const logs = logsPath(entry);
  return (
    <div>
      <p>
        <strong>{path ? <Link href={path}>{subject.name}</Link> : subject.name}</strong> {summary}
        {author && <span className="muted"> · by {author}</span>}
      </p>
      <p className="row muted">
        {count > 1 && (
          <span>
            {formatNumber(count)} times, {problem ? "last" : "first"}{" "}
            <Time at={problem ? lastTime : firstTime} />
          </span>
        )}
        {problem?.endTime && (
          <span>
            Ended <Time at={problem.endTime} absolute />. {capitalize(problem.resolution ?? "")}
          </span>
        )}
        {logs && <Link href={logs}>Output at that time</Link>}
        {hint && <Copy text={hint} />}
      </p>
    </div>
  );
}
