import { useEffect, useState } from "react";
import { useSchedulerOnce } from "../apps/api";
import type { AppStatus, Explanation } from "../apps/model";
import { Notice } from "../components/Notice";
import { Answer, type Reason, Reasons } from "./Answer";
import { QuotaNotice } from "./QuotaNotice";

/** A healthy cluster launches a missing instance within this time. */
const PATIENCE_MS = 2_000;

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

/** Groups the agents by cause. */
function reasonsOf(agents: Explanation["agents"]): Reason[] {
  const cases = agents.flatMap(({ host, causes }) =>
    causes.map(({ phrase, remedy }) => ({ host, cause: phrase, remedy })),
  );
  return Array.from(
    Map.groupBy(cases, ({ cause }) => cause),
    ([cause, group]) => ({
      cause,
      remedy: group[0]?.remedy ?? undefined,
      count: group.length,
      hosts: group.map(({ host }) => host).sort(),
    }),
  );
}
