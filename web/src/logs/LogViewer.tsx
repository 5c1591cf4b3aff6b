import { ArrowDownToLine, ScrollText, WrapText } from "lucide-react";
import { type ReactNode, useEffect, useMemo, useReducer, useState } from "react";
import { connection } from "../api/connection";
import { Button } from "../components/Button";
import { Segments, TextFilter } from "../components/Filters";
import { Notice } from "../components/Notice";
import { Empty, Loading } from "../components/Placeholder";
import { formatCount } from "../format";
import { useQueryParameter } from "../hooks/useQueryParameter";
import { useSettled } from "../hooks/useSettled";
import { useStore } from "../store";
import { FileTail } from "./FileTail";
import { DownloadLogs, JumpToTime } from "./LogActions";
import { LogLines } from "./LogLines";
import { type LogFailure, type LogState, MergedLog } from "./MergedLog";
import { type LogTask, patternOf, STREAMS } from "./source";
import "./logs.css";

/** The file of a sandbox to which the commands of health checks write. */
const CHECK_OUTPUT = ".check-output";

const STREAM_OPTIONS = [
  { value: "", label: "Both" },
  ...STREAMS.map((value) => ({ value, label: value })),
  { value: "checks", label: "Health checks" },
];

/** Shows the merged output of tasks. `children` are further filters. */
export function LogViewer({ tasks, children }: { tasks: LogTask[]; children?: ReactNode }) {
  const [search, setSearch] = useQueryParameter("search");
  const [choice, setChoice] = useQueryParameter("stream");
  const [at, setAt] = useQueryParameter("at");
  const [wraps, setWraps] = useState(true);
  const [restarts, restart] = useReducer((count: number) => count + 1, 0);

  const text = useSettled(search);
  const showsChecks = choice === "checks";
  const stream = STREAMS.find((name) => name === choice);
  const time = Date.parse(at) > 0 ? Date.parse(at) : undefined;
  const key = JSON.stringify([text, choice, time, restarts]);
  const log = useMemo(
    () => new MergedLog({ pattern: patternOf(text), stream, time }, connection),
    [key],
  );
  // A staging task has no sandbox yet.
  const started = useMemo(() => tasks.filter(({ state }) => state !== "TASK_STAGING"), [tasks]);
  useEffect(() => log.setTasks(showsChecks ? [] : started), [log, showsChecks, started]);
  useEffect(() => () => log.close(), [log]);
  const state = useStore(log.state);

  function jump(time: number) {
    setAt(new Date(time).toISOString());
    setSearch("");
    restart();
  }

  function toggleFollowing() {
    if (state.isFollowing) return log.setFollowing(false);
    setAt("");
    restart();
  }

  return (
    <>
      <div className="log-filters row">
        <Segments label="Stream" value={choice} options={STREAM_OPTIONS} onChange={setChoice} />
        {children}
        {!showsChecks && (
          <>
            <TextFilter label="Search the output" value={search} onChange={setSearch} />
            <div className="log-actions row">
              <JumpToTime onJump={jump} />
              <DownloadLogs tasks={tasks} />
              <Button icon={WrapText} aria-pressed={wraps} onClick={() => setWraps(!wraps)}>
                Wrap
              </Button>
              <Button
                icon={ArrowDownToLine}
                aria-pressed={state.isFollowing}
                onClick={toggleFollowing}
              >
                Follow
              </Button>
            </div>
          </>
        )}
      </div>
      <Failures failures={state.failures} />
      {showsChecks ? (
        <FileTail label="Output of health checks" tasks={started} paths={[CHECK_OUTPUT]}>
          Only a health check that runs a command has output.
        </FileTail>
      ) : (
        <div className="log">
          {state.entries.length > 0 ? (
            <LogLines
              key={key}
              log={log}
              target={time}
              needle={text.toLowerCase()}
              wraps={wraps}
              onJump={jump}
            />
          ) : (
            <NoLines state={state} isSearch={text !== ""} />
          )}
          <LogFooter log={log} />
        </div>
      )}
    </>
  );
}

function Failures({ failures }: { failures: LogFailure[] }) {
  const [first] = failures;
  if (!first) return null;
  return (
    <Notice tone="warning">
      {failures.length > 1 && `${formatCount(failures.length, "task")} are missing. `}
      Cannot read the output on {first.task.hostname}: {first.error.message}
    </Notice>
  );
}

function NoLines({ state, isSearch }: { state: LogState; isSearch: boolean }) {
  if (state.isLoading) return <Loading />;
  if (isSearch) return <Empty icon={ScrollText} title="No line matches" />;
  if (state.failures.length > 0) {
    return <Empty icon={ScrollText} title="The output is not available" />;
  }
  return (
    <Empty icon={ScrollText} title="No output">
      Lines appear here as soon as a task writes them.
    </Empty>
  );
}

function LogFooter({ log }: { log: MergedLog }) {
  const { entries, isLoading, hasOlder, hasNewer } = useStore(log.state);
  return (
    <footer className="row">
      <span className="muted">
        {formatCount(entries.length, hasOlder || hasNewer ? "loaded line" : "line")}
        {isLoading && ", reading…"}
      </span>
      {hasOlder && (
        <Button variant="quiet" onClick={() => log.load("older")}>
          Load older
        </Button>
      )}
      {hasNewer && (
        <Button variant="quiet" onClick={() => log.load("newer")}>
          Load newer
        </Button>
      )}
    </footer>
  );
}
