import { useState } from "react";
import { usePermission } from "../api/hooks";
import { callOperator } from "../api/operator";
import type { AgentRow } from "../api/protocol";
import { ActionButton } from "../components/ActionButton";
import { formatCount, shellQuote } from "../format";
import { impactOf } from "../harms/impact";

/** The default of `mezzo drain --deadline`. */
const MOVE_TIMEOUT_MINUTES = 10;

interface Props {
  agent: AgentRow;
}

export function AgentActions({ agent }: Props) {
  const { state } = agent;
  if (state === "gone" || state === "draining") return null;
  return (
    <>
      {state === "deactivated" || state === "drained" ? (
        <Reactivate agent={agent} />
      ) : (
        <Deactivate agent={agent} />
      )}
      {state !== "drained" && <Drain agent={agent} />}
    </>
  );
}

function Deactivate({ agent: { agentId, hostname } }: Props) {
  return (
    <ActionButton
      label="Deactivate"
      title={`Deactivate ${hostname}?`}
      command={`mezzo deactivate ${shellQuote(agentId)}`}
      denied={usePermission("deactivate_agents")}
      run={() => callOperator("DEACTIVATE_AGENT", { agent_id: { value: agentId } })}
    >
      <p>The agent gets no new tasks until you reactivate it. Its tasks keep running.</p>
    </ActionButton>
  );
}

function Reactivate({ agent: { agentId, hostname } }: Props) {
  return (
    <ActionButton
      label="Reactivate"
      title={`Reactivate ${hostname}?`}
      command={`mezzo reactivate ${shellQuote(agentId)}`}
      denied={usePermission("reactivate_agents")}
      run={() => callOperator("REACTIVATE_AGENT", { agent_id: { value: agentId } })}
    >
      <p>The agent's resources are offered to frameworks again.</p>
    </ActionButton>
  );
}

function Drain({ agent }: Props) {
  const { agentId, hostname, tasks } = agent;
  const [isGraceful, setGraceful] = useState(true);
  const drain = () =>
    callOperator("DRAIN_AGENT", {
      agent_id: { value: agentId },
      move_timeout: isGraceful ? { seconds: MOVE_TIMEOUT_MINUTES * 60 } : undefined,
    });
  return (
    <ActionButton
      label="Drain"
      variant="danger"
      title={`Drain ${hostname}?`}
      command={`mezzo drain ${isGraceful ? "" : "--now "}${shellQuote(agentId)}`}
      denied={usePermission("drain_agents")}
      plan={() => impactOf({ action: "drain", agentId, movesVolumes: false })}
      run={drain}
    >
      <p>
        Draining ends {formatCount(tasks, "task")}. The agent gets no new tasks until you reactivate
        it.
      </p>
      <label className="row">
        <input type="checkbox" checked={isGraceful} onChange={() => setGraceful(!isGraceful)} />{" "}
        Give frameworks up to {MOVE_TIMEOUT_MINUTES} minutes to start replacements first
      </label>
    </ActionButton>
  );
}
