import { Pause, Play, RotateCw, Scaling } from "lucide-react";
import { Field } from "../../components/Field";
import { apply, request } from "../api";
import type { AppStatus, Autoscale } from "../model";
import { AppAction, Edit, Remove } from "./AppAction";
import { ReplaceInstance } from "./ReplaceInstance";

export function AppActions({ status }: { status: AppStatus }) {
  const { id, instances, mezzo, residency } = status.app;
  const scale = (force: boolean, instances: number) =>
    apply({ definition: { id, instances }, mode: "update", force });
  const restart = (force: boolean) => request("POST", `/v2/apps${id}/restart?force=${force}`);
  return (
    <>
      {mezzo.autoscale ? (
        <ChangeRange status={status} range={mezzo.autoscale} />
      ) : (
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
      )}
      {mezzo.autoscale && instances === 0 && (
        <AppAction
          status={status}
          label="Start"
          icon={Play}
          command={`mezzo app scale ${id} 1`}
          deploys
          run={(force) => scale(force, 1)}
        >
          <p>Starts the app, which then scales with its load.</p>
        </AppAction>
      )}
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
          {(residency || status.app.mezzo.volumes) && <ReplaceInstance status={status} />}
        </>
      )}
      <Remove status={status} />
      <Edit status={status} />
    </>
  );
}

function ChangeRange({ status, range }: { status: AppStatus; range: Autoscale }) {
  function change(force: boolean, form: FormData) {
    const min = Number(form.get("min"));
    // Only an app that may sleep has an idle time. In a merge patch, null removes a field.
    const autoscale = { min, max: Number(form.get("max")), idleAfter: min > 0 ? null : undefined };
    return apply({
      definition: { id: status.app.id, mezzo: { autoscale } },
      mode: "update",
      force,
    });
  }

  return (
    <AppAction status={status} label="Scale" icon={Scaling} deploys run={change}>
      <p>The number of instances follows the load, within this range.</p>
      <Field label="Minimum" hint="With 0, the app sleeps while it gets no requests.">
        <input name="min" type="number" min={0} defaultValue={range.min} required />
      </Field>
      <Field label="Maximum">
        <input name="max" type="number" min={1} defaultValue={range.max} required />
      </Field>
    </AppAction>
  );
}
