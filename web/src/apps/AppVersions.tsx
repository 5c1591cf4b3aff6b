import { Undo2 } from "lucide-react";
import { useState } from "react";
import { useLocation } from "wouter";
import { Button } from "../components/Button";
import { Loaded } from "../components/Loaded";
import { Time } from "../components/Time";
import { AppAction } from "./actions/AppAction";
import { type AppProps, rollBack, useProject, useScheduler, useSchedulerOnce } from "./api";
import { Diff } from "./Diff";
import { type AppStatus, type FieldChange, kindOf, type Release, type Timestamp } from "./model";
import { appPath } from "./paths";
import { ReleaseSummary } from "./ReleaseList";
import { isFailedVersion } from "./releases";

/** Number of versions that are loaded at a time. Each version takes two requests. */
const BATCH = 10;

export function AppVersions({ status }: AppProps) {
  const history = useScheduler<{ versions: Timestamp[] }>(`/v2/apps${status.app.id}/versions`);
  const project = useProject(status.app.id);
  // A scheduler of 0.2 has no projects.
  const releases = project.error?.status === 404 ? [] : project.data?.releases;
  const [count, setCount] = useState(BATCH);
  const [showsValues, setShowsValues] = useState(false);
  return (
    <Loaded remote={history}>
      {({ versions }) => (
        <>
          <div className="row">
            <Button onClick={() => setShowsValues(!showsValues)}>
              {showsValues ? "Hide values" : "Show values"}
            </Button>
          </div>
          <ol className="versions" aria-label="Versions">
            {versions.slice(0, count).map((version, index) => (
              <Version
                key={version}
                status={status}
                version={version}
                previous={versions[index + 1]}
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
  previous?: Timestamp;
  /** Undefined while the project loads. */
  releases?: Release[];
}

function Version({ previous, releases, ...props }: EntryProps) {
  const { status, version } = props;
  const release = releases?.find(({ time }) => time === version);
  const isOffered = releases && !isFailedVersion(releases, status.app.id, version);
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
        {version === status.app.version ? (
          <span className="tag">Current</span>
        ) : (
          isOffered && <RollBack {...props} />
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

  async function run(force: boolean) {
    await rollBack(app.id, { version, force });
    navigate(appPath(app.id, kindOf(app)));
  }

  return (
    <AppAction
      status={status}
      label="Roll back"
      icon={Undo2}
      command={`mezzo app rollback ${app.id} --to ${version}`}
      deploys
      run={run}
    >
      <p>Deploys this version again, with the current number of instances.</p>
      <Diff changes={changes} />
    </AppAction>
  );
}
