import { Notice } from "../components/Notice";
import { Stat, Stats } from "../components/Stats";
import { Time } from "../components/Time";
import { AppExplanation } from "../explain/AppExplanation";
import { capitalize, formatMebibytes, formatNumber } from "../format";
import { Backups } from "../volumes/Backups";
import { ProjectVolumes } from "../volumes/ProjectVolumes";
import type { AppProps } from "./api";
import { Configuration } from "./Configuration";
import { DeploymentProgress } from "./DeploymentProgress";
import { Instances } from "./Instances";
import { type AppStatus, amountOf } from "./model";
import { Scaling } from "./Scaling";
import { TrafficCharts } from "./TrafficCharts";
import { UsageCharts } from "./UsageCharts";
import { useAppUsage } from "./useAppUsage";

export function AppOverview(props: AppProps) {
  const { status } = props;
  const { app, ready, target, deployment, rebalance, routes = [] } = status;
  const [cpus, mem] = [amountOf(app, "cpus"), amountOf(app, "mem")];
  const usage = useAppUsage(props);
  return (
    <>
      <AppExplanation status={status} />
      {deployment && <DeploymentProgress status={status} deployment={deployment} />}
      {rebalance?.active && <Notice tone="busy">{capitalize(rebalance.summary)}</Notice>}
      <Stats>
        <Stat label="Ready instances" detail={readiness(status)}>
          {ready} / {target}
        </Stat>
        <Stat label="Requested CPUs" detail={`${formatNumber(cpus)} per instance`}>
          {formatNumber(cpus * target)}
        </Stat>
        <Stat label="Requested memory" detail={`${formatMebibytes(mem)} per instance`}>
          {formatMebibytes(mem * target)}
        </Stat>
        <Stat label="Changed" detail={<Time at={app.version} absolute />}>
          <Time at={app.version} />
        </Stat>
      </Stats>
      {routes.length > 0 && <TrafficCharts id={app.id} />}
      <UsageCharts status={status} usage={usage} />
      <div className="split">
        <div className="stack">
          <Instances {...props} usage={usage.byInstance} />
          {app.mezzo.volumes && <ProjectVolumes id={app.id} />}
          {(app.mezzo.volumes || app.residency) && <Backups id={app.id} />}
          <Scaling status={status} />
        </div>
        <Configuration {...props} />
      </div>
    </>
  );
}

function readiness({ app, unknown, sleeping }: AppStatus): string {
  if (sleeping) return "Sleeping until a request arrives";
  if (unknown) return `${unknown} unknown`;
  const isChecked = app.healthChecks ?? app.containers?.some(({ healthCheck }) => healthCheck);
  return isChecked ? "Passing their health check" : "No health check";
}
