import type { AgentState as State } from "../api/protocol";
import { Badge, type Tone } from "../components/Badge";
import { formatConstant } from "../format";
import { SilentFor } from "./Silence";

export const AGENT_STATES: Record<State, { tone: Tone; meaning?: string }> = {
  active: { tone: "good" },
  deactivated: { tone: "idle", meaning: "The agent gets no new tasks. Its tasks keep running." },
  draining: { tone: "busy", meaning: "The agent's tasks are being moved or stopped." },
  drained: { tone: "idle", meaning: "The agent runs no tasks until it is reactivated." },
  shutting_down: {
    tone: "warning",
    meaning: "The machine is shutting down. Its tasks are being moved or stopped.",
  },
  disconnected: {
    tone: "warning",
    meaning: "The agent has lost its connection. Its tasks may still be running.",
  },
  recovering: { tone: "warning", meaning: "The agent has not connected since the last election." },
  suspect: {
    tone: "warning",
    meaning:
      "The states of its tasks are unknown. Check the machine's power and network, and that the agent runs.",
  },
  unreachable: {
    tone: "bad",
    meaning: "The agent has not returned in time. Frameworks may replace its tasks.",
  },
  gone: { tone: "idle", meaning: "The agent was marked as gone and cannot register again." },
};

export function AgentState({ state, since }: { state: State; since?: number }) {
  return (
    <Badge tone={AGENT_STATES[state].tone}>
      {formatConstant(state)}
      {state === "suspect" && <SilentFor since={since} />}
    </Badge>
  );
}
