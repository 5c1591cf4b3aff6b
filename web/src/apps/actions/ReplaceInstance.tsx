import { HardDrive } from "lucide-react";
import { useMachineNames } from "../../agents/useMachineNames";
import { Field } from "../../components/Field";
import { planned, useSchedulerOnce } from "../api";
import type { AppStatus, InstanceVolume } from "../model";
import { lastSegment } from "../paths";
import { AppAction } from "./AppAction";

/** Starts one instance of an app with new volumes. */
export function ReplaceInstance({ status }: { status: AppStatus }) {
  const { id } = status.app;
  return (
    <AppAction
      status={status}
      label="Replace"
      variant="danger"
      icon={HardDrive}
      confirmText={lastSegment(id)}
      {...planned("replace", id, (form) => ({ index: Number(form.get("index")) }))}
    >
      <p>Starts one instance with empty volumes, for example after the loss of its machine.</p>
      <InstanceChoice id={id} />
    </AppAction>
  );
}

/** Offers the instances by their volumes, because the status omits an instance without a task. */
function InstanceChoice({ id }: { id: string }) {
  const { data = [], error } = useSchedulerOnce<InstanceVolume[]>(`/mezzo/v1/volumes${id}`);
  const machineOf = useMachineNames();
  const current = data.filter(({ state }) => state === "used" || state === "idle");
  const hosts = new Map(current.map(({ index, host }) => [index, host]));
  return (
    <Field label="Instance" hint={error?.message}>
      <select name="index" required>
        <option value="">Choose an instance</option>
        {Array.from(hosts, ([index, host]) => (
          <option key={index} value={index}>
            {lastSegment(id)}.{index} on {machineOf(host)}
          </option>
        ))}
      </select>
    </Field>
  );
}
