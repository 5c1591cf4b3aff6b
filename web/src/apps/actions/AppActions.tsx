import { Pause, Play, RotateCw, Scaling } from "lucide-react";
import { Field } from "../../components/Field";
import { planned, plannedUpdate } from "../api";
import type { AppStatus, Autoscale } from "../model";
import { AppAction, Edit, Remove } from "./AppAction";
import { ReplaceInstance } from "./ReplaceInstance";

export function AppActions({ status }: { status: AppStatus }) {
  const { id, instances, mezzo, residency } = status.app;
  const scale = (count: (form: FormData) => number) =>
    plannedUpdate(id, (form) => ({ instances: count(form) }));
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
          {...scale((form) => Number(form.get("instances")))}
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
          {...scale(() => 1)}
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
            {...planned("restart", "", () => ({ apps: [id] }))}
          >
            <p>Replaces all instances in the same way as an update.</p>
          </AppAction>
          <AppAction
            status={status}
            label="Stop"
            icon={Pause}
            command={`mezzo app scale ${id} 0`}
            deploys
            {...scale(() => 0)}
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
  const change = plannedUpdate(status.app.id, (form) => {
    const min = Number(form.get("min"));
    // Only an app that may sleep has an idle time. In a merge patch, null removes a field.
    const autoscale = { min, max: Number(form.get("max")), idleAfter: min > 0 ? null : undefined };
    return { mezzo: { autoscale } };
  });

  return (
    <AppAction status={status} label="Scale" icon={Scaling} deploys {...change}>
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
