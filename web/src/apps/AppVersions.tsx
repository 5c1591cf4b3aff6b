import { Undo2 } from "lucide-react";
import { useState } from "react";
import { useLocation } from "wouter";
import { Badge } from "../components/Badge";
import { Button } from "../components/Button";
import { Loaded } from "../components/Loaded";
import { Time } from "../components/Time";
import { AppAction } from "./actions/AppAction";
import { type AppProps, planned, useProject, useScheduler, useSchedulerOnce } from "./api";
import { Diff } from "./Diff";
import {
  type AppStatus,
  type FieldChange,
  kindOf,
  type Release,
  type Timestamp,
  type Version as StoredVersion,
} from "./model";
import { appPath } from "./paths";
import { ReleaseSummary } from "./ReleaseList";

/** Number of versions that are loaded at a time. Each version takes two requests. */
const BATCH = 10;

export function AppVersions({ status }: AppProps) {
  const history = useScheduler<StoredVersion[]>(`/mezzo/v1/versions${status.app.id}`);
  const releases = useProject(status.app.id).data?.releases;
  const [count, setCount] = useState(BATCH);
  const [showsValues, setShowsValues] = useState(false);
  return (
    <Loaded remote={history}>
      {(versions) => (
        <>
          <div className="row">
            <Button onClick={() => setShowsValues(!showsValues)}>
              {showsValues ? "Hide values" : "Show values"}
            </Button>
          </div>
          <ol className="versions" aria-label="Versions">
            {versions.slice(0, count).map(({ version, failed, imageGone }, index) => (
              <Version
                key={version}
                status={status}
                version={version}
                hasFailed={failed}
                isImageGone={imageGone}
                previous={versions[index + 1]?.version}
                releases={releases}
                showsValues={showsValues}
              />
            ))}
          </ol>
          {versions.length > count && (
            <Button onClick={() => setCount(count + BATCH)}>Show older versions</Button>
          )}
        </>
      )}
    </Loaded>
  );
}

/** Asks the scheduler, because all hidden values look alike. */
function useDifference(id: string, from: Timestamp, to: Timestamp, showsValues: boolean) {
  const query = new URLSearchParams({ from, to, showValues: String(showsValues) });
  return useSchedulerOnce<FieldChange[]>(`/mezzo/v1/difference${id}?${query}`);
}

interface VersionProps {
  status: AppStatus;
  version: Timestamp;
  showsValues: boolean;
}

interface EntryProps extends VersionProps {
  hasFailed: boolean;
  isImageGone: boolean;
  previous?: Timestamp;
  /** Undefined while the project loads. */
  releases?: Release[];
}

function Version({ hasFailed, isImageGone, previous, releases, ...props }: EntryProps) {
  const { status, version } = props;
  const release = releases?.find(({ time }) => time === version);
  return (
    <li>
      <header className="row">
        <h2>
          <Time at={version} absolute />
        </h2>
        <span className="muted">
          <Time at={version} />
        </span>
        {release && <ReleaseSummary release={release} />}
        {hasFailed && !release && <Badge tone="bad">Failed</Badge>}
        {isImageGone && <span className="tag">Image gone</span>}
        {version === status.app.version ? (
          <span className="tag">Current</span>
        ) : (
          !hasFailed && !isImageGone && <RollBack {...props} />
        )}
      </header>
      {previous ? (
        <Changes {...props} since={previous} />
      ) : (
        <p className="muted">The oldest stored version.</p>
      )}
    </li>
  );
}

function Changes({ status, version, showsValues, since }: VersionProps & { since: Timestamp }) {
  const difference = useDifference(status.app.id, since, version, showsValues);
  return (
    <Loaded remote={difference}>
      {(changes) =>
        changes.length > 0 ? (
          <Diff changes={changes} />
        ) : (
          <p className="muted">Restarted without changes.</p>
        )
      }
    </Loaded>
  );
}

function RollBack({ status, version, showsValues }: VersionProps) {
  const { app } = status;
  const [, navigate] = useLocation();
  const { data = [] } = useDifference(app.id, app.version, version, showsValues);
  const changes = data.filter(({ path }) => path !== "instances");
  if (changes.length === 0) return null;

  const showApp = () => navigate(appPath(app.id, kindOf(app)));
  return (
    <AppAction
      status={status}
      label="Roll back"
      icon={Undo2}
      command={`mezzo app rollback ${app.id} --to ${version}`}
      deploys
      {...planned("rollback", app.id, () => ({ version }), showApp)}
    >
      <p>Deploys this version again, with the current number of instances.</p>
    </AppAction>
  );
}
