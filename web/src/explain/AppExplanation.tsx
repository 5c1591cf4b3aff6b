import { useEffect, useState } from "react";
import { useSchedulerOnce } from "../apps/api";
import type { AppStatus } from "../apps/model";
import { Notice } from "../components/Notice";
import { Answer, type Reason, Reasons } from "./Answer";
import { QuotaNotice } from "./QuotaNotice";

/** A healthy cluster launches a missing instance within this time. */
const PATIENCE_MS = 2_000;

/** Remedies by the beginning of a cause, as `Mismatch` in `frameworks/toolkit` words it. */
const REMEDIES = Object.entries({
  "not enough": "Ask for less, stop other tasks, or add a larger agent.",
  constraint: "Relax the constraint, or add an agent that meets it.",
  port: "Let Mezzo choose the host port, or stop the task that holds it.",
  "no offer": "Check the role's quota and the agents' reservations.",
  "no disk": "Ask for a smaller volume, or add an agent with such a disk.",
  "the instance's volumes": "Bring back the agent that has the volumes.",
  maintenance: "Wait until the maintenance has ended, or cancel it.",
});

interface Explanation {
  summary: string;
  agents: { host: string; reason: string }[];
}

/** Shows nothing unless instances are missing. */
export function AppExplanation({ status }: { status: AppStatus }) {
  const { waiting, instances, target, deployment } = status;
  const launched = instances.filter(({ outdated }) => !outdated).length;
  const isProgressing = instances.some(({ state }) => state === "starting" || state === "stopping");
  const needed = deployment && launched < instances.length ? 1 : target;
  // Without any offer, the scheduler has no obstacle to report in `waiting`.
  const isStuck = useLasting(launched < needed && !isProgressing);
  return (waiting || isStuck) && <AppAnswer status={status} />;
}

function useLasting(condition: boolean): boolean {
  const [hasLasted, setLasted] = useState(false);
  useEffect(() => {
    const timer = setTimeout(() => setLasted(condition), condition ? PATIENCE_MS : 0);
    return () => clearTimeout(timer);
  }, [condition]);
  return hasLasted;
}

function AppAnswer({ status: { app, waiting, unknown } }: { status: AppStatus }) {
  const remote = useSchedulerOnce<Explanation>(`/mezzo/v1/explain${app.id}`);
  const [answered, setAnswered] = useState(waiting);
  if (waiting !== answered) {
    setAnswered(waiting);
    remote.reload();
  }
  return (
    <Answer remote={remote}>
      {({ summary, agents }) => (
        <>
          <QuotaNotice app={app} />
          {/* The summary would repeat `UnknownInstances`, with a time that stands still. */}
          <Notice tone="warning">{unknown && waiting ? waiting : summary}</Notice>
          <Reasons reasons={reasonsOf(agents)} />
        </>
      )}
    </Answer>
  );
}

/** Groups the agents by cause, without the details in parentheses, which differ between agents. */
function reasonsOf(agents: Explanation["agents"]): Reason[] {
  const cases = agents.flatMap(({ host, reason }) =>
    reason.split("; ").map((text) => ({ host, cause: text.replace(/ \([^(]*\)$/, "") })),
  );
  return Array.from(
    Map.groupBy(cases, ({ cause }) => cause),
    ([cause, group]) => ({
      cause,
      remedy: REMEDIES.find(([start]) => cause.startsWith(start))?.[1],
      count: group.length,
      hosts: group.map(({ host }) => host).sort(),
    }),
  );
}
