import { usePermission } from "../api/hooks";
import { callOperator } from "../api/operator";
import type { RoleRow } from "../api/protocol";
import { ActionButton } from "../components/ActionButton";
import { Field } from "../components/Field";
import { QuotaFields, saveQuota } from "./QuotaFields";

/** Edits the quota of `role`, or of a role that the user names. */
export function SetQuota({ role }: { role?: RoleRow }) {
  const denied = usePermission("update_quotas", role?.name);
  return (
    <ActionButton
      label={role ? "Quota" : "Set quota"}
      submitLabel="Save"
      variant={role && "quiet"}
      title={`Set the quota of ${role?.name ?? "a role"}`}
      denied={role && denied}
      run={saveQuota}
    >
      <p className="muted">
        A guarantee keeps resources available for the role. A limit caps its use.
      </p>
      <QuotaFields role={role?.name} />
    </ActionButton>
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
