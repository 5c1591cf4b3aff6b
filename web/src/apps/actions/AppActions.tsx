import { Pause, RotateCw, Scaling } from "lucide-react";
import { Field } from "../../components/Field";
import { apply, request } from "../api";
import type { AppStatus } from "../model";
import { AppAction, Edit, Remove } from "./AppAction";

export function AppActions({ status }: { status: AppStatus }) {
  const { id, instances } = status.app;
  const scale = (force: boolean, instances: number) =>
    apply({ definition: { id, instances }, mode: "update", force });
  const restart = (force: boolean) => request("POST", `/v2/apps${id}/restart?force=${force}`);
  return (
    <>
      <AppAction
        status={status}
        label="Scale"
        icon={Scaling}
        deploys
        run={(force, form) => scale(force, Number(form.get("instances")))}
      >
        <Field label="Instances">
          <input name="instances" type="number" min={0} defaultValue={instances || 1} required />
        </Field>
      </AppAction>
      {instances > 0 && (
        <>
          <AppAction
            status={status}
            label="Restart"
            icon={RotateCw}
            command={`mezzo app restart ${id}`}
            deploys
            run={restart}
          >
            <p>Replaces all instances in the same way as an update.</p>
          </AppAction>
          <AppAction
            status={status}
            label="Suspend"
            icon={Pause}
            command={`mezzo app scale ${id} 0`}
            deploys
            run={(force) => scale(force, 0)}
          >
            <p>Stops all instances. The app keeps its definition and its volumes.</p>
          </AppAction>
        </>
      )}
      <Remove status={status} />
      <Edit status={status} />
    </>
  );
}
