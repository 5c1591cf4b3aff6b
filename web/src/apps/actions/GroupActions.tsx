import { Pause, RotateCw, Scaling, Trash2 } from "lucide-react";
import { usePermission } from "../../api/hooks";
import { ActionButton } from "../../components/ActionButton";
import { Field } from "../../components/Field";
import { planned } from "../api";
import type { Kind } from "../model";
import { lastSegment } from "../paths";
import { DeleteDataField, ForceField, useRemoval } from "./AppAction";

export function GroupActions({ group, kind }: { group: string; kind: Kind }) {
  // In ACLs, a trailing slash tells a group from an app.
  const denied = usePermission("manage_apps", `${group}/`);
  return (
    <>
      <ActionButton
        label="Scale"
        title={`Scale the apps in ${group}`}
        icon={Scaling}
        denied={denied}
        {...planned("scale", group, (form) => ({ factor: Number(form.get("factor")) }))}
      >
        <Field label="Factor" hint="Multiplies the number of instances of each app without data.">
          <input name="factor" type="number" min={0} step="any" defaultValue={2} required />
        </Field>
        <ForceField />
      </ActionButton>
      <ActionButton
        label="Restart"
        title={`Restart all apps in ${group}`}
        icon={RotateCw}
        denied={denied}
        command={`mezzo app restart ${group}`}
        {...planned("restart", "", () => ({ apps: [group] }))}
      >
        <p>Replaces all instances in one deployment. Migrations do not run again.</p>
        <ForceField />
      </ActionButton>
      <ActionButton
        label="Stop"
        title={`Stop all apps in ${group}`}
        icon={Pause}
        denied={denied}
        {...planned("scale", group, () => ({ factor: 0 }))}
      >
        <p>Stops all instances. To start the apps again, scale each of them.</p>
        <ForceField />
      </ActionButton>
      <ActionButton
        label="Remove"
        title={`Remove the group ${group}`}
        variant="danger"
        icon={Trash2}
        confirmText={lastSegment(group)}
        denied={denied}
        command={`mezzo app rm ${group}`}
        {...useRemoval(group, kind)}
      >
        <p>Removes the apps and jobs in the group.</p>
        <DeleteDataField />
      </ActionButton>
    </>
  );
}
