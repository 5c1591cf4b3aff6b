import { Card } from "../components/Card";
import { Fact, Facts } from "../components/Facts";
import { Loaded } from "../components/Loaded";
import { Notice } from "../components/Notice";
import { Time } from "../components/Time";
import { formatImage } from "../format";
import { RollBackProject } from "./actions/RollBackProject";
import { useProject } from "./api";
import { StayNotice } from "./AppWarnings";
import type { Project, Release, ReleasedApp } from "./model";
import { rollbackTargets } from "./releases";
import { StateBadge } from "./states";

/** Shows nothing for a group that is no project. */
export function ReleaseList({ group }: { group: string }) {
  const remote = useProject(group);
  return (
    <Loaded remote={remote}>
      {(project) => project.releases.length > 0 && <Timeline {...project} />}
    </Loaded>
  );
}

function Timeline({ id, releases }: Project) {
  const targets = rollbackTargets(releases);
  return (
    <Card title="Releases">
      <ol className="versions" aria-label="Releases">
        {releases.map((release) => (
          <li key={release.number} aria-label={`Release ${release.number}`}>
            <header className="row">
              <h3>Release {release.number}</h3>
              <ReleaseSummary release={release} />
              <Time at={release.time} />
              {release.imageGone ? (
                <span className="tag">Image gone</span>
              ) : (
                targets.includes(release) && <RollBackProject id={id} release={release.number} />
              )}
            </header>
            <Details release={release} />
          </li>
        ))}
      </ol>
    </Card>
  );
}

export function ReleaseSummary({ release }: { release: Release }) {
  const { outcome, author, returnsTo } = release;
  return (
    <>
      <StateBadge state={outcome} />
      {returnsTo !== null && (
        <span className="tag">
          Return to {returnsTo > 0 ? `release ${returnsTo}` : "the initial state"}
        </span>
      )}
      {author && <span>by {author}</span>}
    </>
  );
}

function Details({ release }: { release: Release }) {
  const { message, reason, apps, stayed, warnings } = release;
  const changes = Object.entries(apps).map(([id, app]) => <Change key={id} id={id} app={app} />);
  return (
    <div className="stack">
      <Facts>
        <Fact label="Message">{message}</Fact>
        <Fact label="Reason">{reason}</Fact>
        <Fact label="Changes">{changes.length > 0 && changes}</Fact>
      </Facts>
      {Object.entries(stayed).map(([id, stay]) => (
        <StayNotice key={id} stay={stay} />
      ))}
      {warnings.map((warning) => (
        <Notice key={warning} tone="warning">
          {warning}
        </Notice>
      ))}
    </div>
  );
}

function Change({ id, app: { before, after, images } }: { id: string; app: ReleasedApp }) {
  return (
    <div>
      {id}
      {!before && " (added)"}
      {!after && " (removed)"}
      <div className="mono muted">{images.map(formatImage).join(", ")}</div>
    </div>
  );
}
