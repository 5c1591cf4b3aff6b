import { usePermission } from "../api/hooks";
import { callOperator } from "../api/operator";
import type { Amounts, RoleRow } from "../api/protocol";
import { ActionButton } from "../components/ActionButton";
import { Field } from "../components/Field";

const LABELS: Partial<Record<string, string>> = {
  cpus: "CPU",
  mem: "Memory",
  disk: "Disk",
  gpus: "GPU",
};

/** Edits the quota of `role`, or of a role that the user names. */
export function SetQuota({ role }: { role?: RoleRow }) {
  const denied = usePermission("update_quotas", role?.name);
  // A new quota replaces the whole old quota, so the form must include its custom resources.
  const resources = Object.keys({ ...LABELS, ...role?.guarantees, ...role?.limits });

  function save(form: FormData) {
    const amounts = (kind: string) =>
      Object.fromEntries(
        resources.flatMap((name) => {
          const text = form.get(`${kind}.${name}`);
          return text ? [[name, { value: Number(text) }]] : [];
        }),
      );
    return callOperator("UPDATE_QUOTA", {
      force: form.has("force"),
      quota_configs: [
        {
          role: role?.name ?? form.get("role"),
          guarantees: amounts("guarantee"),
          limits: amounts("limit"),
          preemptible: form.has("preemptible") || undefined,
        },
      ],
    });
  }

  return (
    <ActionButton
      label={role ? "Quota" : "Set quota"}
      submitLabel="Save"
      variant={role && "quiet"}
      title={`Set the quota of ${role?.name ?? "a role"}`}
      denied={role && denied}
      run={save}
    >
      <p className="muted">
        A guarantee keeps resources available for the role. A limit caps its use.
      </p>
      {!role && (
        <Field label="Role">
          <input name="role" required />
        </Field>
      )}
      {resources.map((name) => (
        <div key={name} className="row">
          <AmountField kind="guarantee" resource={name} amounts={role?.guarantees} />
          <AmountField kind="limit" resource={name} amounts={role?.limits} />
        </div>
      ))}
      <label className="row">
        <input type="checkbox" name="preemptible" defaultChecked={role?.preemptible} /> Other roles
        may evict its tasks (preemptible)
      </label>
      <label className="row">
        <input type="checkbox" name="force" /> Ignore current use and cluster size (force)
      </label>
    </ActionButton>
  );
}

interface AmountFieldProps {
  kind: "guarantee" | "limit";
  resource: string;
  amounts?: Amounts;
}

function AmountField({ kind, resource, amounts }: AmountFieldProps) {
  const unit = resource === "mem" || resource === "disk" ? " (MiB)" : "";
  return (
    <Field label={`${LABELS[resource] ?? resource} ${kind}${unit}`}>
      <input
        name={`${kind}.${resource}`}
        type="number"
        min={0}
        step="any"
        placeholder="None"
        defaultValue={amounts?.[resource]}
      />
    </Field>
  );
}

export function SetWeight({ role: { name, weight } }: { role: RoleRow }) {
  const save = (form: FormData) =>
    callOperator("UPDATE_WEIGHTS", {
      weight_infos: [{ role: name, weight: Number(form.get("weight")) }],
    });
  return (
    <ActionButton
      label="Weight"
      submitLabel="Save"
      variant="quiet"
      title={`Set the weight of ${name}`}
      denied={usePermission("update_weights", name)}
      run={save}
    >
      <Field
        label="Weight"
        hint="A role with weight 2 gets twice the share of a sibling with weight 1."
      >
        <input name="weight" type="number" min={0} step="any" defaultValue={weight} required />
      </Field>
    </ActionButton>
  );
}
