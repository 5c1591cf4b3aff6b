import { Card } from "../components/Card";
import { EntryList } from "./EntryList";
import type { JournalQuery } from "./model";
import { useJournal } from "./useJournal";

const PROBLEMS_MAX = 100;

/** Shows nothing without problems. The surrounding page reports an unavailable scheduler. */
export function OpenProblems({ limit = PROBLEMS_MAX, ...filter }: Partial<JournalQuery>) {
  const { data } = useJournal({ ...filter, open: true, limit });
  if (!data?.entries.length) return null;

  const note = data.isTruncated && <span className="muted">Only the newest {limit}</span>;
  return (
    <Card title="Open problems" actions={note} flush>
      <EntryList label="Open problems" entries={data.entries} />
    </Card>
  );
}
