import { SilentFor } from "../agents/Silence";
import { Badge, type Tone } from "../components/Badge";
import type { StateWord } from "../components/stateWords";
import { formatConstant } from "../format";
import type { AppStatus, Instance, Outcome, Run } from "./model";

type State = Instance["state"] | Run["state"] | Outcome;

/** Time after which an app is degraded if the instances that it has added are not ready. */
const SCALING_MS = 120_000;

export const TONES: Record<State, Tone> = {
  starting: "busy",
  ready: "good",
  unhealthy: "bad",
  stopping: "idle",
  unknown: "warning",
  unreachable: "warning",
  active: "busy",
  succeeded: "good",
  failed: "bad",
  stopped: "idle",
  running: "busy",
  returned: "bad",
  "partly returned": "bad",
  replaced: "idle",
};

const RUN_WORDS: Record<Run["state"], StateWord> = {
  active: "Active",
  succeeded: "Succeeded",
  failed: "Failed",
  stopped: "Stopped",
};

/** Shows the state of an instance, a run or a release. */
export function StateBadge({
  state,
  silentSince,
}: { state: State } & Partial<Pick<Instance, "silentSince">>) {
  return (
    <Badge tone={TONES[state]}>
      {formatConstant(state)}
      <SilentFor since={silentSince} />
    </Badge>
  );
}

export function AppBadge({ status }: { status: AppStatus }) {
  if (status.held && !status.down) return <Badge tone="warning">Held</Badge>;
  const [tone, word] = status.app.mezzo.job ? jobState(status) : appState(status);
  return <Badge tone={tone}>{word}</Badge>;
}

export function needsAttention(status: AppStatus): boolean {
  const [tone] = appState(status);
  const hasWarning = Boolean(status.stayed?.needsAttention || status.imageWarning);
  return status.held || hasWarning || tone === "bad" || tone === "warning";
}

function appState(status: AppStatus): [Tone, StateWord] {
  const { app, target, ready, unknown, deployment, waiting, gaveUp } = status;
  if (status.down) return ["bad", "Down"];
  if (gaveUp) return ["bad", "Failed"];
  if (deployment?.state === "paused") return ["warning", "Paused"];
  if (unknown) return ["warning", "Degraded"];
  if (deployment?.state === "awaitingPromotion") return ["busy", "Canary"];
  if (waiting) return ["warning", ready > 0 && ready < target ? "Degraded" : "Waiting"];
  if (deployment) return ["busy", "Deploying"];
  if (status.crashWarning || status.routeWarning) return ["warning", "Degraded"];
  if (status.sleeping) return ["idle", "Sleeping"];
  if (status.completed && target === 0) return ["good", "Completed"];
  if (app.instances === 0) return ["idle", "Stopped"];
  if (ready < target && isScalingUp(status)) return ["busy", "Starting"];
  return ready < target ? ["warning", "Degraded"] : ["good", "Running"];
}

/** Returns whether only the instances that the autoscaler has just added are missing. */
function isScalingUp({ autoscale, ready, lastFailure }: AppStatus): boolean {
  const decision = autoscale?.decisions.at(-1);
  if (!decision || (lastFailure && lastFailure.time > decision.time)) return false;
  return ready >= decision.from && Date.now() - Date.parse(decision.time) < SCALING_MS;
}

function jobState({ app, lastRun, unknown, waiting }: AppStatus): [Tone, StateWord] {
  if (unknown) return ["warning", "Unknown"];
  if (lastRun?.state === "active") return waiting ? ["warning", "Waiting"] : ["busy", "Active"];
  if (app.mezzo.job?.schedule?.suspended) return ["idle", "Suspended"];
  return lastRun ? [TONES[lastRun.state], RUN_WORDS[lastRun.state]] : ["idle", "Idle"];
}
