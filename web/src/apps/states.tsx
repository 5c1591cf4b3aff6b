import { SilentFor } from "../agents/Silence";
import { Badge, type Tone } from "../components/Badge";
import { formatConstant } from "../format";
import type { AppStatus, Instance, Run } from "./model";

type State = Instance["state"] | Run["state"];

const TONES: Record<State, Tone> = {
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
};

/** Shows the state of an instance or a run. */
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
  if (status.held) return <Badge tone="warning">Held</Badge>;
  const [tone, word] = status.app.mezzo.job ? jobState(status) : appState(status);
  return <Badge tone={tone}>{word}</Badge>;
}

function appState(status: AppStatus): [Tone, string] {
  const { app, target, ready, unknown, deployment, waiting, gaveUp } = status;
  if (gaveUp) return ["bad", "Failed"];
  if (deployment?.state === "paused") return ["warning", "Paused"];
  if (unknown) return ["warning", "Degraded"];
  if (deployment?.state === "awaitingPromotion") return ["busy", "Canary"];
  if (waiting) return ["warning", ready > 0 && ready < target ? "Degraded" : "Waiting"];
  if (deployment) return ["busy", "Deploying"];
  if (app.instances === 0) return ["idle", "Suspended"];
  return ready < target ? ["warning", "Degraded"] : ["good", "Running"];
}

function jobState({ app, lastRun, unknown, waiting }: AppStatus): [Tone, string] {
  if (unknown) return ["warning", "Unknown"];
  if (lastRun?.state === "active") return waiting ? ["warning", "Waiting"] : ["busy", "Active"];
  if (app.mezzo.job?.schedule?.suspended) return ["idle", "Suspended"];
  return lastRun ? [TONES[lastRun.state], formatConstant(lastRun.state)] : ["idle", "Scheduled"];
}
