import { connection } from "../api/connection";
import { usePermission } from "../api/hooks";
import { callOperator } from "../api/operator";
import type { StoredVolume } from "../api/protocol";
import { ActionButton } from "../components/ActionButton";
import { shellQuote } from "../format";
import { impactOf } from "../harms/impact";
import type { Harm, Preview } from "../harms/model";
import { isOfScheduler } from "./names";

interface DestroyVolumeProps {
  volume: StoredVolume & { agentId: string; principal?: string };
  onDestroyed?: () => void;
}

/** The schedulers refuse their own volumes. One that is gone can claim none, which is a harm. */
async function planRemoval(name: string): Promise<Preview> {
  const { harms = [] } = await impactOf({ action: "removeVolume", id: name });
  const unclaimed: Harm = {
    id: name,
    kind: "unchecked",
    name,
    message: `${name} may belong to an app, project or service`,
    remedy: "destroy it only if its scheduler is gone for good",
  };
  return { harms: [...harms, unclaimed] };
}

export function DestroyVolume({ volume, onDestroyed }: DestroyVolumeProps) {
  const { agentId, role, name, resource, principal } = volume;
  const denied = usePermission("destroy_volumes", principal);

  async function destroy() {
    if (resource) {
      await callOperator("DESTROY_VOLUMES", { agent_id: { value: agentId }, volumes: [resource] });
    } else {
      await connection.call("removeVolume", { agentId, role, name });
    }
    onDestroyed?.();
  }

  return (
    <ActionButton
      label="Destroy"
      variant="danger"
      title="Destroy this volume?"
      confirmText={name}
      command={`mezzo volumes rm --agent ${shellQuote(agentId)} ${shellQuote(name)} --delete-data`}
      denied={principal === undefined ? undefined : denied}
      plan={isOfScheduler(resource) ? () => planRemoval(name) : undefined}
      run={destroy}
    >
      <p>All data in the volume is deleted. This cannot be undone.</p>
    </ActionButton>
  );
}
