import { useCall } from "../api/hooks";
import type { Claim, Explanation as Response, Obstacle } from "../api/protocol";
import { Notice } from "../components/Notice";
import { formatCount, formatDuration } from "../format";
import { Answer, type Reason, Reasons } from "./Answer";

const OBSTACLES: Record<Obstacle, [cause: string, remedy: string]> = {
  NONE: ["Due to be offered", "A framework with a smaller share may take the resources first."],
  GPUS: ["Kept for frameworks that use GPUs", "Give the framework the capability GPU_RESOURCES."],
  REGION: ["In another region", "Give the framework the capability REGION_AWARE."],
  TOO_LITTLE: ["Almost full, or reserved for other roles", "Stop other tasks, or add an agent."],
  LIMIT: ["The role has reached its quota limit", "Raise the limit, or stop tasks of the role."],
  HEADROOM: ["Kept free for other roles", "Lower their quota guarantees, or add an agent."],
  DEMANDS: ["Fits no waiting task", "Check the resources and constraints of the tasks."],
  REFUSED: ["Declined by the framework", "The framework can call REVIVE to clear its filters."],
  CONSTRAINTS: ["Excluded by offer constraints", "Relax the framework's offer constraints."],
  CONDITION: ["Not answering, or shutting down", "Check the machine and its agent."],
  POLICY: ["Excluded by the allocation policy", "Ask the operator about the policy plugin."],
  KEPT: ["Held back for another framework", "Wait until that framework has got its large offer."],
};

/** Explains which agents the master offers to a framework, and why it withholds the others. */
export function Explanation({ frameworkId }: { frameworkId: string }) {
  const remote = useCall("explain", { frameworkId });
  return (
    <Answer title="Why do no more tasks run?" remote={remote}>
      {({ claims = [], names, inactive_agents: inactive = 0 }) => (
        <>
          {claims.length === 0 && (
            <Notice tone="idle">The framework has no role that you may view.</Notice>
          )}
          {claims.map((claim) => (
            <ClaimAnswer key={claim.role} claim={claim} names={names} />
          ))}
          {inactive > 0 && (
            <p className="muted">
              Deactivated, draining or disconnected: {formatCount(inactive, "agent")}.
            </p>
          )}
        </>
      )}
    </Answer>
  );
}

function ClaimAnswer({ claim, names }: { claim: Claim; names: Response["names"] }) {
  const reasons = (claim.agents ?? []).map((verdict): Reason => {
    const { obstacle, agents, example_agent_id: agentId, refused_for_seconds: seconds } = verdict;
    const [cause, remedy] = OBSTACLES[obstacle];
    const expiry = seconds
      ? `; the first filter ends in ${formatDuration(Math.ceil(seconds))}`
      : "";
    return { cause: cause + expiry, remedy, count: agents, hosts: [names[agentId] ?? agentId] };
  });
  return (
    <div>
      <Notice tone={claim.standing === "SUPPRESSED" ? "idle" : "busy"}>
        In the role <strong>{claim.role}</strong>, the framework {describeStanding(claim)}.
      </Notice>
      {claim.commits && (
        <p>
          Commits: {claim.commits.placed ?? 0} placed, {claim.commits.conflicted ?? 0} in conflict.
          {claim.commits.last_conflict && ` Last conflict: ${claim.commits.last_conflict}`}
        </p>
      )}
      <Reasons reasons={reasons} />
      {claim.preemption && <p className="muted">Preemption: {claim.preemption}.</p>}
    </div>
  );
}

function describeStanding({ standing, before = 0, agents = [] }: Claim): string {
  if (standing === "SUPPRESSED")
    return "has suppressed offers, usually because it has nothing to start";
  if (standing === "DISCONNECTED") return "gets no offers, because it is not connected";
  if (agents.length === 0) return "wants offers, but no active agent has free resources";
  return before === 0
    ? "is first in line for offers"
    : `waits behind ${formatCount(before, "other")}`;
}
