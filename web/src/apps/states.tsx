import { SilentFor } from "../agents/Silence";
import { Badge, type Tone } from "../components/Badge";
import type { StateWord } from "../components/stateWords";
import { formatConstant } from "../format";
import type { AppState, AppStatus, Instance, Outcome, Run } from "./model";

type State = Instance["state"] | Run["state"] | Outcome;

export const APP_TONES: Record<AppState | "unknown", Tone> = {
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
  const state = status.state ?? "unknown";
  const [tone, word] = status.app.mezzo.job
    ? jobState(status)
    : [APP_TONES[state], formatConstant(state)];
  return <Badge tone={tone}>{word}</Badge>;
}

export function needsAttention(status: AppStatus): boolean {
  const { app, state, held, unknown, waiting, stayed, imageWarning } = status;
  const isTroubled = app.mezzo.job
    ? unknown || waiting
    : ["bad", "warning"].includes(APP_TONES[state ?? "unknown"]);
  return Boolean(isTroubled || held || stayed?.needsAttention || imageWarning);
}

function jobState({ app, held, lastRun, unknown, waiting }: AppStatus): [Tone, StateWord] {
  if (held) return ["warning", "Held"];
  if (unknown) return ["warning", "Unknown"];
  if (lastRun?.state === "active") return waiting ? ["warning", "Waiting"] : ["busy", "Active"];
  if (app.mezzo.job?.schedule?.suspended) return ["idle", "Suspended"];
  return lastRun ? [TONES[lastRun.state], RUN_WORDS[lastRun.state]] : ["idle", "Idle"];
}
