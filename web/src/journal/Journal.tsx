import { History } from "lucide-react";
import { useMemo, useState } from "react";
import { Button } from "../components/Button";
import { Card } from "../components/Card";
import { Choice, Segments, TextFilter } from "../components/Filters";
import { Loaded } from "../components/Loaded";
import { Empty } from "../components/Placeholder";
import { formatNumber } from "../format";
import { useLastValue } from "../hooks/useLastValue";
import { useQueryParameter } from "../hooks/useQueryParameter";
import { useSettled } from "../hooks/useSettled";
import { EntryList } from "./EntryList";
import { KIND_LABELS, type Scope } from "./model";
import { OpenProblems } from "./OpenProblems";
import { useJournal } from "./useJournal";

/** The page reads its entries again after each change, so it begins with few. */
const FIRST_ENTRIES = 100;
/** The scheduler's `PAGE_ENTRIES_MAX`. */
const ENTRIES_MAX = 1000;
const HOUR_MS = 3_600_000;

const KINDS = [
  { value: "", label: "All kinds" },
  { value: "problems", label: "All problems" },
  ...Object.entries(KIND_LABELS)
    .filter(([kind]) => kind !== "other")
    .map(([value, label]) => ({ value, label })),
];

const PERIODS = [
  { value: "1h", label: "1 hour", hours: 1 },
  { value: "24h", label: "24 hours", hours: 24 },
  { value: "7d", label: "7 days", hours: 7 * 24 },
  { value: "", label: "All" },
];

/** Shows the open problems, and then the other entries. The period never hides an open problem. */
export function Journal(scope: Scope) {
  const [text, setText] = useQueryParameter("q");
  const [kind, setKind] = useQueryParameter("kind");
  const [period, setPeriod] = useQueryParameter("since");
  const [limit, setLimit] = useState(FIRST_ENTRIES);

  const filter = { ...scope, name: useSettled(text), kind };
  const since = useMemo(() => startOf(period), [period]);
  const { data, error } = useJournal({ ...filter, open: false, limit, since });
  const page = useLastValue(data);

  return (
    <>
      <div className="row">
        <TextFilter label="Filter by name" value={text} onChange={setText} />
        <Choice label="Kind" value={kind} options={KINDS} onChange={setKind} />
        <Segments label="Period" value={period} options={PERIODS} onChange={setPeriod} />
      </div>
      <OpenProblems {...filter} />
      <Loaded remote={{ data: page, error }}>
        {({ entries }) => (
          <Card title="History" flush>
            {entries.length > 0 ? (
              <EntryList label="History" entries={entries} />
            ) : (
              <Empty icon={History} title="No events in this view">
                Releases, changes and ended problems appear here.
              </Empty>
            )}
          </Card>
        )}
      </Loaded>
      {page?.isTruncated && (
        <div className="row">
          <span className="muted">
            These are the newest {formatNumber(page.entries.length)} events. The filters search all
            events.
          </span>
          {limit < ENTRIES_MAX && <Button onClick={() => setLimit(ENTRIES_MAX)}>Show more</Button>}
        </div>
      )}
    </>
  );
}

function startOf(period: string): string | undefined {
  const hours = PERIODS.find(({ value }) => value === period)?.hours;
  return hours ? new Date(Date.now() - hours * HOUR_MS).toISOString() : undefined;
}
