import { SilentFor } from "../agents/Silence";
import { Badge, type Tone } from "../components/Badge";
import { formatConstant } from "../format";
import type { AppState, AppStatus, Instance, Outcome, Run } from "./model";

type State = Instance["state"] | Run["state"] | Outcome;

export const APP_TONES: Record<AppState, Tone> = {
  down: "bad",
  held: "warning",
  paused: "warning",
  failed: "bad",
  degraded: "warning",
  canary: "busy",
  waiting: "warning",
  deploying: "busy",
  sleeping: "idle",
  completed: "good",
  stopped: "idle",
  starting: "busy",
  running: "good",
  unknown: "warning",
  queued: "warning",
  active: "busy",
  suspended: "idle",
  succeeded: "good",
  idle: "idle",
};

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
  const state = status.state ?? "unknown";
  return <Badge tone={APP_TONES[state]}>{formatConstant(state)}</Badge>;
}

export function needsAttention({ app, state, held, stayed, imageWarning }: AppStatus): boolean {
  // A failed run is over, and the journal reports it.
  const tones = app.mezzo.job ? ["warning"] : ["bad", "warning"];
  const isTroubled = tones.includes(APP_TONES[state ?? "unknown"]);
  return Boolean(isTroubled || held || stayed?.needsAttention || imageWarning);
}
