import type { AgentState as State } from "../api/protocol";
import { Badge, type Tone } from "../components/Badge";
import { formatConstant } from "../format";

export const AGENT_STATES: Record<State, { tone: Tone; meaning?: string }> = {
  active: { tone: "good" },
  deactivated: { tone: "idle", meaning: "The agent gets no new tasks. Its tasks keep running." },
  draining: { tone: "busy", meaning: "The agent's tasks are being moved or stopped." },
  drained: { tone: "idle", meaning: "The agent runs no tasks until it is reactivated." },
  disconnected: {
    tone: "warning",
    meaning: "The agent has lost its connection. Its tasks may still be running.",
  },
  recovered: { tone: "warning", meaning: "The agent has not connected since the last election." },
  unreachable: {
    tone: "bad",
    meaning: "The agent has not returned in time. Frameworks may replace its tasks.",
  },
  gone: { tone: "idle", meaning: "The agent was marked as gone and cannot register again." },
};

export function AgentState({ state }: { state: State }) {
  return <Badge tone={AGENT_STATES[state].tone}>{formatConstant(state)}</Badge>;
}
