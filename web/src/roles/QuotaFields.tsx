/** The form of a quota. The master replaces a quota as a whole, so the form sends only its edits. */

import { useState } from "react";
import { useCall } from "../api/hooks";
import { callOperator } from "../api/operator";
import { Field } from "../components/Field";

const LABELS: Partial<Record<string, string>> = {
  cpus: "CPU",
  mem: "Memory",
  disk: "Disk",
  gpus: "GPU",
};
const KINDS = ["guarantees", "limits"] as const;

type Kind = (typeof KINDS)[number];
type Quota = Partial<Record<Kind, Partial<Record<string, { value: number }>>>> & {
  role: string;
  preemptible?: boolean;
};

interface QuotaResponse {
  get_quota?: { status?: { configs?: Quota[] } };
}

/** The text of each edited amount, by kind and resource. */
type Edits = Partial<Record<Kind, Record<string, string>>> & { preemptible?: boolean };

function quotaOf(role: string, response?: QuotaResponse): Quota {
  return response?.get_quota?.status?.configs?.find((quota) => quota.role === role) ?? { role };
}

export async function saveQuota(form: FormData) {
  const edits: Edits = JSON.parse(String(form.get("edits")));
  const quota = quotaOf(String(form.get("role")).trim(), await callOperator("GET_QUOTA"));

  for (const kind of KINDS) {
    for (const [resource, text] of Object.entries(edits[kind] ?? {})) {
      quota[kind] = { ...quota[kind], [resource]: text ? { value: Number(text) } : undefined };
    }
  }
  quota.preemptible = (edits.preemptible ?? quota.preemptible) || undefined;
  await callOperator("UPDATE_QUOTA", { force: form.has("force"), quota_configs: [quota] });
}

/** Without `role`, the user enters the role. */
export function QuotaFields({ role }: { role?: string }) {
  const [name, setName] = useState(role ?? "");
  const [edits, setEdits] = useState<Edits>({});
  const { data, error } = useCall("operator", { type: "GET_QUOTA" });
  const quota = quotaOf(name.trim(), data);

  function amountField(kind: Kind, resource: string) {
    const unit = resource === "mem" || resource === "disk" ? " (MiB)" : "";
    const edit = (text: string) =>
      setEdits({ ...edits, [kind]: { ...edits[kind], [resource]: text } });
    return (
      <Field key={kind} label={`${LABELS[resource] ?? resource} ${kind.slice(0, -1)}${unit}`}>
        <input
          type="number"
          min={0}
          step="any"
          placeholder="None"
          value={edits[kind]?.[resource] ?? quota[kind]?.[resource]?.value ?? ""}
          onChange={({ target }) => edit(target.value)}
        />
      </Field>
    );
  }

  return (
    <>
      <input type="hidden" name="edits" value={JSON.stringify(edits)} />
      {role === undefined ? (
        <Field label="Role">
          <input name="role" required onChange={({ target }) => setName(target.value)} />
        </Field>
      ) : (
        <input type="hidden" name="role" value={role} />
      )}
      {Object.keys({ ...LABELS, ...quota.guarantees, ...quota.limits }).map((resource) => (
        <div key={resource} className="row" aria-busy={!data && !error}>
          {KINDS.map((kind) => amountField(kind, resource))}
        </div>
      ))}
      <label className="row">
        <input
          type="checkbox"
          checked={edits.preemptible ?? quota.preemptible ?? false}
          onChange={({ target }) => setEdits({ ...edits, preemptible: target.checked })}
        />
        Other roles may evict its tasks (preemptible)
      </label>
      <label className="row">
        <input type="checkbox" name="force" /> Ignore current use and cluster size (force)
      </label>
    </>
  );
}
