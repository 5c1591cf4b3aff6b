import { connection } from "../api/connection";
import { usePermission } from "../api/hooks";
import { callOperator } from "../api/operator";
import type { StoredVolume } from "../api/protocol";
import { ActionButton } from "../components/ActionButton";
import { shellQuote } from "../format";
import { hasOwner } from "./names";

interface DestroyVolumeProps {
  volume: StoredVolume & { agentId: string; principal?: string };
  onDestroyed?: () => void;
}

/** Shows nothing for the volume of an app, a project or a service, which may only be stopped. */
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

  if (hasOwner(resource)) return null;
  return (
    <ActionButton
      label="Destroy"
      variant="danger"
      title="Destroy this volume?"
      confirmText={name}
      command={`mezzo volumes rm --agent ${shellQuote(agentId)} ${shellQuote(name)} --delete-data`}
      denied={principal === undefined ? undefined : denied}
      run={destroy}
    >
      <p>All data in the volume is deleted. This cannot be undone.</p>
    </ActionButton>
  );
}
