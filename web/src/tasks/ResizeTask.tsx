import { connection } from "../api/connection";
import { usePermission } from "../api/hooks";
import type { TaskDetail } from "../api/protocol";
import { ActionButton } from "../components/ActionButton";
import { Field } from "../components/Field";
import { shellQuote } from "../format";

const RESOURCES = [
  { name: "cpus", label: "CPUs", limitLabel: "CPU limit" },
  { name: "mem", label: "Memory (MB)", limitLabel: "Memory limit (MB)" },
];

export function ResizeTask({ task }: { task: TaskDetail }) {
  const limited = RESOURCES.filter(({ name }) => name in task.limits);
  const run = (form: FormData) => {
    const scalar = (field: string) => ({ value: Number(form.get(field)) });
    return connection.call("resizeTask", {
      framework_id: { value: task.frameworkId },
      task_id: { value: task.taskId },
      size: {
        resources: RESOURCES.map(({ name }) => ({ name, type: "SCALAR", scalar: scalar(name) })),
        limits: Object.fromEntries(limited.map(({ name }) => [name, scalar(`${name}-limit`)])),
      },
    });
  };
  return (
    <ActionButton
      label="Resize"
      title={`Resize ${task.name}`}
      command={`mezzo resize ${shellQuote(task.taskId)} --cpus N --mem SIZE`}
      denied={usePermission("resize_tasks", task.frameworkPrincipal, task.role)}
      run={run}
    >
      <p>The task keeps running. Its memory cannot shrink below what it uses.</p>
      {RESOURCES.map(({ name, label }) => (
        <Amount key={name} name={name} label={label} value={task.resources[name]} />
      ))}
      {limited.map(({ name, limitLabel }) => (
        <Amount key={name} name={`${name}-limit`} label={limitLabel} value={task.limits[name]} />
      ))}
    </ActionButton>
  );
}

function Amount(props: { name: string; label: string; value: number | undefined }) {
  const { name, label, value } = props;
  return (
    <Field label={label}>
      <input name={name} type="number" min={0} step="any" required defaultValue={value} />
    </Field>
  );
}
