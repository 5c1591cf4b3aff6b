import { Stat, Stats } from "../components/Stats";
import { Time } from "../components/Time";
import { AppExplanation } from "../explain/AppExplanation";
import { formatMebibytes, formatNumber } from "../format";
import type { AppProps } from "./api";
import { Configuration } from "./Configuration";
import { DeploymentProgress } from "./DeploymentProgress";
import { Instances } from "./Instances";
import { amountOf } from "./model";

export function AppOverview(props: AppProps) {
  const { status } = props;
  const { app, ready, unknown, target, deployment } = status;
  const [cpus, mem] = [amountOf(app, "cpus"), amountOf(app, "mem")];
  const isChecked = app.healthChecks ?? app.containers?.some(({ healthCheck }) => healthCheck);
  const criterion = isChecked ? "Passing their health check" : "No health check";
  return (
    <>
      <AppExplanation status={status} />
      {deployment && <DeploymentProgress status={status} deployment={deployment} />}
      <Stats>
        <Stat label="Ready instances" detail={unknown ? `${unknown} unknown` : criterion}>
          {ready} / {target}
        </Stat>
        <Stat label="CPUs" detail={`${formatNumber(cpus)} per instance`}>
          {formatNumber(cpus * target)}
        </Stat>
        <Stat label="Memory" detail={`${formatMebibytes(mem)} per instance`}>
          {formatMebibytes(mem * target)}
        </Stat>
        <Stat label="Changed" detail={<Time at={app.version} absolute />}>
          <Time at={app.version} />
        </Stat>
      </Stats>
      <div className="split">
        <Instances {...props} />
        <Configuration {...props} />
      </div>
    </>
  );
}
