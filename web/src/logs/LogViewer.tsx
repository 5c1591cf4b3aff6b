import { ArrowDownToLine, ScrollText, WrapText } from "lucide-react";
import { type ReactNode, useEffect, useMemo, useState } from "react";
import { Button } from "../components/Button";
import { Segments, TextFilter } from "../components/Filters";
import { Notice } from "../components/Notice";
import { Empty, Loading } from "../components/Placeholder";
import { formatCount, formatNumber } from "../format";
import { useQueryParameter } from "../hooks/useQueryParameter";
import { useStore } from "../store";
import { DownloadLogs, JumpToTime } from "./LogActions";
import { LogLines } from "./LogLines";
import { type LogState, MergedLog } from "./MergedLog";
import { logSources, type LogTask, STREAMS } from "./source";
import "./logs.css";

const STREAM_OPTIONS = [
  { value: "", label: "Both" },
  ...STREAMS.map((value) => ({ value, label: value })),
];

/** Shows the merged output of tasks. `children` are further filters. */
export function LogViewer({ tasks, children }: { tasks: LogTask[]; children?: ReactNode }) {
  const [search, setSearch] = useQueryParameter("search");
  const [stream, setStream] = useQueryParameter("stream");
  const [wraps, setWraps] = useState(true);
  const [log] = useState(() => new MergedLog());
  useEffect(() => log.setSources(logSources(tasks, stream)), [log, tasks, stream]);
  useEffect(() => () => log.setSources([]), [log]);

  const state = useStore(log.state);
  const needle = search.toLowerCase();
  const matches = useMemo(
    () => state.entries.filter(({ line }) => !needle || line.text.toLowerCase().includes(needle)),
    [state.entries, needle],
  );

  return (
    <>
      <div className="row">
        <TextFilter label="Search the output" value={search} onChange={setSearch} />
        <Segments label="Stream" value={stream} options={STREAM_OPTIONS} onChange={setStream} />
        {children}
        <div className="log-actions row">
          <JumpToTime log={log} />
          <DownloadLogs tasks={tasks} />
          <Button icon={WrapText} aria-pressed={wraps} onClick={() => setWraps(!wraps)}>
            Wrap
          </Button>
          <Button
            icon={ArrowDownToLine}
            aria-pressed={state.isFollowing}
            onClick={() => log.setFollowing(!state.isFollowing)}
          >
            Follow
          </Button>
        </div>
      </div>
      {state.error && <Notice tone="warning">{state.error}</Notice>}
      <div className="log">
        {matches.length > 0 ? (
          <LogLines log={log} entries={matches} needle={needle} wraps={wraps} />
        ) : (
          <NoLines state={state} />
        )}
        <LogFooter log={log} matches={search ? matches.length : undefined} />
      </div>
    </>
  );
}

function NoLines({ state }: { state: LogState }) {
  if (state.entries.length > 0) return <Empty icon={ScrollText} title="No loaded line matches" />;
  if (state.error) return <Empty icon={ScrollText} title="The output is not available" />;
  if (state.isLoading) return <Loading />;
  return (
    <Empty icon={ScrollText} title="No output">
      Lines appear here as soon as a task writes them.
    </Empty>
  );
}

function LogFooter({ log, matches }: { log: MergedLog; matches?: number }) {
  const { entries, hasOlder, hasNewer } = useStore(log.state);
  return (
    <footer className="row">
      <span className="muted">
        {matches !== undefined && `${formatNumber(matches)} of `}
        {formatCount(entries.length, hasOlder || hasNewer ? "loaded line" : "line")}
      </span>
      {hasOlder && (
        <Button variant="quiet" onClick={() => log.loadOlder()}>
          Load older
        </Button>
      )}
      {hasNewer && (
        <Button variant="quiet" onClick={() => log.loadNewer()}>
          Load newer
        </Button>
      )}
    </footer>
  );
}
