import { Pause, RotateCw, Scaling, Trash2 } from "lucide-react";
import { useLocation } from "wouter";
import { usePermission } from "../../api/hooks";
import { ActionButton } from "../../components/ActionButton";
import { Field } from "../../components/Field";
import { request, restart } from "../api";
import type { InstanceVolume, Kind } from "../model";
import { lastSegment } from "../paths";
import { ForceField } from "./AppAction";

export function GroupActions({ group, kind }: { group: string; kind: Kind }) {
  // In ACLs, a trailing slash tells a group from an app.
  const denied = usePermission("manage_apps", `${group}/`);
  const [, navigate] = useLocation();
  const path = (form: FormData) => `/v2/groups${group}?force=${form.has("force")}`;
  const scale = (form: FormData, scaleBy: number) => request("PUT", path(form), { scaleBy });

  async function remove(form: FormData) {
    await request("DELETE", path(form));
    // Only volumes that no definition mounts can be deleted.
    const volumes = await request<InstanceVolume[]>("GET", `/mezzo/v1/volumes${group}`);
    const ids = volumes.filter(({ ofProject }) => ofProject).map(({ id }) => id);
    if (ids.length > 0) await request("DELETE", `/mezzo/v1/project-volumes${group}`, ids);
    navigate(`/${kind}s`);
  }

  return (
    <>
      <ActionButton
        label="Scale"
        title={`Scale all apps in ${group}`}
        icon={Scaling}
        denied={denied}
        run={(form) => scale(form, Number(form.get("factor")))}
      >
        <Field label="Factor" hint="Multiplies the number of instances of each app.">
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
        run={(form) => restart({ apps: [group], force: form.has("force") })}
      >
        <p>Replaces all instances in one deployment. Migrations do not run again.</p>
        <ForceField />
      </ActionButton>
      <ActionButton
        label="Suspend"
        title={`Suspend all apps in ${group}`}
        icon={Pause}
        denied={denied}
        run={(form) => scale(form, 0)}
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
        run={remove}
      >
        <p>Removes all apps and jobs in the group, and deletes the data in all its volumes.</p>
        <ForceField />
      </ActionButton>
    </>
  );
}
