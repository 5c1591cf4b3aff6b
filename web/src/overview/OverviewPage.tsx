import { Link } from "wouter";
import { useWatch } from "../api/hooks";
import type { ClusterEvent, Overview, Severity } from "../api/protocol";
import { useAppPage } from "../apps/api";
import { Deployments } from "../apps/Deployments";
import type { AppStatus } from "../apps/model";
import { needsAttention } from "../apps/states";
import { type Tone, ToneIcon } from "../components/Badge";
import { Card } from "../components/Card";
import { Loaded } from "../components/Loaded";
import { Page } from "../components/Page";
import { Empty } from "../components/Placeholder";
import { Time } from "../components/Time";
import { firstLine, formatCount } from "../format";
import { OpenProblems } from "../journal/OpenProblems";
import { targetPath } from "../paths";
import { AllocationCharts } from "./AllocationCharts";
import { Apps } from "./Apps";
import { ClusterMap } from "./ClusterMap";
import "./OverviewPage.css";

const PROBLEMS_MAX = 5;
const TONES: Record<Severity, Tone> = { info: "idle", warning: "warning", critical: "bad" };

export function OverviewPage() {
  const remote = useWatch("overview", {});
  const { cluster, version } = remote.data ?? {};
  // Errors stay hidden, because the app scheduler is optional.
  const { data, error } = useAppPage({ kind: "app", text: "", order: "attention" });
  const page = error ? undefined : data;
  return (
    <Page
      title="Overview"
      command="mezzo top"
      status={cluster && <span className="tag">{cluster}</span>}
      actions={version && <span className="muted">Mezzo {version}</span>}
    >
      <Loaded remote={remote}>
        {(overview) => (
          <>
            <Health overview={overview} apps={page?.apps ?? []} />
            {page && <OpenProblems limit={PROBLEMS_MAX} />}
            <AllocationCharts overview={overview} />
            <div className="split">
              <div className="stack">
                {page && <Apps page={page} />}
                <ClusterMap />
              </div>
              <div className="stack">
                <Deployments />
                <Events events={overview.events} />
              </div>
            </div>
          </>
        )}
      </Loaded>
    </Page>
  );
}

function Health({
  overview: { summary, problems },
  apps,
}: {
  overview: Overview;
  apps: AppStatus[];
}) {
  const worst = problems.find(({ severity }) => severity !== "info");
  const troubled = apps.filter(needsAttention).length;
  const verb = troubled === 1 ? "needs" : "need";
  const toneOfApps = troubled > 0 ? "warning" : "good";
  const tone = worst ? TONES[worst.severity] : toneOfApps;
  return (
    <section className="card health" aria-label="Health">
      <p>
        <ToneIcon tone={apps.some(({ down }) => down) ? "bad" : tone} />
        <strong>
          {summary}
          {troubled > 0 && ` ${formatCount(troubled, "app")} ${verb} attention.`}
        </strong>
      </p>
      {problems.map(({ message, target }, index) => (
        <Link key={index} className="truncate" href={targetPath(target)}>
          {firstLine(message)}
        </Link>
      ))}
    </section>
  );
}

function Events({ events }: { events: ClusterEvent[] }) {
  return (
    <Card title="Latest events" flush>
      {events.length === 0 ? (
        <Empty title="No events since the last election" />
      ) : (
        <ol className="activity">
          {events.map(({ severity, message, target, time }) => (
            <li key={`${time} ${targetPath(target)} ${message}`}>
              <Link href={targetPath(target)} title={message}>
                {severity === "info" ? (
                  <span className="activity-dot" />
                ) : (
                  <ToneIcon tone={TONES[severity]} />
                )}
                <span className="truncate">{message}</span>
                <Time at={time} />
              </Link>
            </li>
          ))}
        </ol>
      )}
    </Card>
  );
}
