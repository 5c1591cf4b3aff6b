import { Moon, TrendingDown, TrendingUp } from "lucide-react";
import { Card } from "../components/Card";
import { Time } from "../components/Time";
import { formatCount } from "../format";
import type { AppStatus, Autoscale, ScalingDecision } from "./model";

/** Shows the autoscaler's targets, its view of the load, and its latest decisions. */
export function Scaling({ status: { app, autoscale } }: { status: AppStatus }) {
  if (!autoscale || !app.mezzo.autoscale) return null;
  const tags = describe(app.mezzo.autoscale).map((text) => (
    <span key={text} className="tag">
      {text}
    </span>
  ));
  return (
    <Card title="Autoscaling" actions={tags}>
      <p>
        <strong>Now:</strong> {autoscale.summary}
      </p>
      <ol className="decisions" aria-label="Scaling decisions">
        {autoscale.decisions.toReversed().map((decision) => (
          <Decision key={`${decision.time} ${decision.to}`} {...decision} />
        ))}
      </ol>
    </Card>
  );
}

function describe({ min, max, target }: Autoscale): string[] {
  const { cpu, concurrency, runQueueDelay } = target ?? {};
  return [
    `${min} to ${formatCount(max, "instance")}`,
    cpu && `CPU ${cpu}%`,
    concurrency && formatCount(concurrency, "concurrent request"),
    runQueueDelay && `run-queue delay ${runQueueDelay}%`,
  ].filter((text) => typeof text === "string");
}

function Decision({ time, from, to, reason }: ScalingDecision) {
  const Trend = to > from ? TrendingUp : TrendingDown;
  return (
    <li>
      {to === 0 ? <Moon /> : <Trend />}
      <strong>
        {from} to {to}
      </strong>
      <span>{reason}</span>
      <Time at={time} />
    </li>
  );
}
