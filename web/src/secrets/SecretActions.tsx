import { usePermission } from "../api/hooks";
import type { SecretInfo } from "../api/protocol";
import { useSchedulerOnce } from "../apps/api";
import { ActionButton } from "../components/ActionButton";
import { Field } from "../components/Field";
import type { Harm } from "../harms/model";
import { impactOfRemoval, removeSecret, setSecret } from "./api";

/** Waits for a change, and then shows its result and the new list. */
export type Report = (change: Promise<string>) => Promise<void>;

interface SetSecretProps {
  /** Without a secret, the user enters a name and a role. */
  secret?: SecretInfo;
  denied?: string;
  report: Report;
}

export function SetSecret({ secret, denied, report }: SetSecretProps) {
  async function save(form: FormData, confirmed: Harm[]) {
    const text = (field: string) => String(form.get(field));
    const file = form.get("file");
    const hasFile = file instanceof File && file.name !== "";
    if (hasFile && text("value")) throw new Error("Enter a value or choose a file, but not both.");
    const id = { role: secret?.role ?? text("role"), name: secret?.name ?? text("name") };
    const value = hasFile ? file : new Blob([text("value")]);
    await report(setSecret(id, value, form.has("deploy"), confirmed));
  }

  return (
    <ActionButton
      label={secret ? "Change" : "Set secret"}
      submitLabel="Save"
      variant={secret && "quiet"}
      title={secret ? `Change ${secret.name}` : "Set a secret"}
      denied={denied}
      run={save}
    >
      {!secret && <NameFields />}
      <Field label="Value" hint="Only tasks of the role can read a stored value.">
        {/* Spelling checkers may send the text to their servers. */}
        <textarea
          name="value"
          className="mono"
          autoComplete="off"
          autoCapitalize="off"
          spellCheck={false}
        />
      </Field>
      <Field label="Or a file">
        <input name="file" type="file" />
      </Field>
      <label className="row">
        <input type="checkbox" name="deploy" /> Deploy the apps that use this secret
      </label>
    </ActionButton>
  );
}

function NameFields() {
  const defaults = useSchedulerOnce<{ role: string }>("/mezzo/v1/defaults");
  const denied = usePermission("manage_secrets", defaults.data?.role);
  return (
    <div className="row" aria-busy={!defaults.data && !defaults.error}>
      <Field label="Name" hint="Such as db/password">
        <input name="name" required />
      </Field>
      <Field label="Role" hint="The role of your apps">
        <input name="role" defaultValue={denied ? "" : defaults.data?.role} required />
      </Field>
    </div>
  );
}

export function RemoveSecret({ secret, report }: { secret: SecretInfo; report: Report }) {
  const versionOf = (form: FormData) => Number(form.get("version")) || undefined;
  return (
    <ActionButton
      label="Remove"
      variant="quiet"
      title={`Remove ${secret.name}`}
      confirmText={secret.name}
      plan={(form) => impactOfRemoval(secret, versionOf(form))}
      run={(form) => report(removeSecret(secret, versionOf(form)))}
    >
      <p>
        Running tasks keep their values. New tasks and rollbacks that need a removed version fail.
      </p>
      <Field label="Version">
        <select name="version">
          <option value="">All versions</option>
          {secret.versions.map(({ version }) => (
            <option key={version}>{version}</option>
          ))}
        </select>
      </Field>
    </ActionButton>
  );
}
