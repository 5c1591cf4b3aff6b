import { usePermission } from "../api/hooks";
import { request } from "../apps/api";
import { ActionButton } from "../components/ActionButton";
import { shellQuote } from "../format";
import { groupOf, type TargetId, targetPath } from "./model";

export function TargetActions({ target }: { target: TargetId }) {
  const { name, role } = target;
  const denied = usePermission("manage_apps", groupOf(role));
  const owner = role === null ? "--cluster" : `--role ${shellQuote(role)}`;
  return (
    <>
      <ActionButton
        label="Test"
        submitLabel="Send"
        title={`Test ${name}`}
        command={`mezzo notify test ${shellQuote(name)} ${owner}`}
        denied={denied}
        run={() => request("POST", targetPath(target, "/test"))}
      >
        <p>Sends a sample message, and waits for the receiver's answer.</p>
      </ActionButton>
      <ActionButton
        label="Remove"
        variant="danger"
        title={`Remove ${name}?`}
        command={`mezzo notify rm ${shellQuote(name)} ${owner}`}
        denied={denied}
        run={() => request("DELETE", `${targetPath(target)}&confirm=lostProtection`)}
      >
        <p>The target gets no further messages. To add it again, you need its URL.</p>
      </ActionButton>
    </>
  );
}
