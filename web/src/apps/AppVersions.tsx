import { Undo2 } from "lucide-react";
import { useState } from "react";
import { useLocation } from "wouter";
import { Button } from "../components/Button";
import { Loaded } from "../components/Loaded";
import { Time } from "../components/Time";
import { AppAction } from "./actions/AppAction";
import { type AppProps, rollBack, useScheduler, useSchedulerOnce } from "./api";
import { Diff } from "./Diff";
import { type App, type AppStatus, kindOf, type Timestamp } from "./model";
import { appPath } from "./paths";
import { versionChanges } from "./versionChanges";

/** Number of versions that are loaded at a time. Each version takes two requests. */
const BATCH = 10;

export function AppVersions({ status }: AppProps) {
  const history = useScheduler<{ versions: Timestamp[] }>(`/v2/apps${status.app.id}/versions`);
  const [count, setCount] = useState(BATCH);
  return (
    <Loaded remote={history}>
      {({ versions }) => (
        <>
          <ol className="versions" aria-label="Versions">
            {versions.slice(0, count).map((version, index) => (
              <Version
                key={version}
                status={status}
                version={version}
                previous={versions[index + 1]}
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

function useVersion(id: string, version: Timestamp) {
  return useSchedulerOnce<App>(`/v2/apps${id}/versions/${version}?embed=mezzo`);
}

interface VersionProps {
  status: AppStatus;
  version: Timestamp;
  previous?: Timestamp;
}

function Version({ status, version, previous }: VersionProps) {
  const stored = useVersion(status.app.id, version);
  return (
    <li>
      <header className="row">
        <h2>
          <Time at={version} absolute />
        </h2>
        <span className="muted">
          <Time at={version} />
        </span>
        {version === status.app.version ? (
          <span className="tag">Current</span>
        ) : (
          stored.data && <RollBack status={status} to={stored.data} />
        )}
      </header>
      <Loaded remote={stored}>
        {(app) =>
          previous ? (
            <Changes app={app} since={previous} />
          ) : (
            <p className="muted">The oldest stored version.</p>
          )
        }
      </Loaded>
    </li>
  );
}

function Changes({ app, since }: { app: App; since: Timestamp }) {
  const previous = useVersion(app.id, since);
  return (
    <Loaded remote={previous}>
      {(old) => {
        const changes = versionChanges(old, app);
        return changes.length > 0 ? (
          <Diff changes={changes} />
        ) : (
          <p className="muted">Restarted without changes.</p>
        );
      }}
    </Loaded>
  );
}

function RollBack({ status, to }: { status: AppStatus; to: App }) {
  const [, navigate] = useLocation();
  const changes = versionChanges(status.app, { ...to, instances: status.app.instances });
  if (changes.length === 0) return null;

  async function run(force: boolean) {
    await rollBack(to.id, { version: to.version, force });
    navigate(appPath(to.id, kindOf(to)));
  }

  return (
    <AppAction
      status={status}
      label="Roll back"
      icon={Undo2}
      command={`mezzo app rollback ${to.id} --to ${to.version}`}
      deploys
      run={run}
    >
      <p>Deploys this version again, with the current number of instances.</p>
      <Diff changes={changes} />
    </AppAction>
  );
}
