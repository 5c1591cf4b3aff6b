import { Plus } from "lucide-react";
import { useState } from "react";
import { useCall } from "../api/hooks";
import { request, useSchedulerOnce } from "../apps/api";
import { ActionButton } from "../components/ActionButton";
import { Field } from "../components/Field";
import { Notice } from "../components/Notice";
import { type NewTarget, type Selection, SELECTIONS, targetPath } from "./model";

/** Keeps a secret out of the browser's suggestions, and away from the servers of spelling checkers. */
const SECRET_INPUT = { autoComplete: "off", autoCapitalize: "off", spellCheck: false };

export function AddTarget() {
  return (
    <ActionButton
      label="Add target"
      submitLabel="Add"
      title="Add a target"
      variant="primary"
      icon={Plus}
      run={add}
    >
      {!window.isSecureContext && (
        <Notice tone="warning">This connection has no TLS, so the network can read the URL.</Notice>
      )}
      <NameFields />
      <Field
        label="Webhook URL"
        hint="For example of Slack or Mattermost. It is never shown again."
      >
        <input name="url" type="url" required {...SECRET_INPUT} />
      </Field>
      <Field label="Send">
        <select name="on">
          {Object.entries(SELECTIONS).map(([value, label]) => (
            <option key={value} value={value}>
              {label}
            </option>
          ))}
        </select>
      </Field>
      <details>
        <summary>Heartbeat and template</summary>
        <div className="stack">
          <Field label="Heartbeat URL" hint="Optional. An outside monitor to call every minute.">
            <input name="heartbeat" type="url" {...SECRET_INPUT} />
          </Field>
          <Field
            label="Template"
            hint={'Optional. The JSON to send, such as {"content": "{{ text }}"}'}
          >
            <textarea name="template" className="mono" {...SECRET_INPUT} />
          </Field>
        </div>
      </details>
      <label className="row">
        <input type="checkbox" name="force" /> Replace a target with this name
      </label>
    </ActionButton>
  );
}

function NameFields() {
  const [isForCluster, setForCluster] = useState(false);
  const own = useCall("appDefaults", {});
  const general = useSchedulerOnce<{ role: string }>("/mezzo/v1/defaults");
  const denial = useCall("permission", { action: "manage_apps" });

  const isBusy = [own, general, denial].some(({ data, error }) => data === undefined && !error);
  const role = isBusy ? undefined : (own.data?.roles[0] ?? general.data?.role);
  return (
    <>
      <div className="row" aria-busy={isBusy}>
        <Field label="Name" hint="Such as chat">
          <input name="name" required />
        </Field>
        <Field label="Role" hint="A top-level role">
          <input name="role" defaultValue={role?.split("/")[0]} disabled={isForCluster} required />
        </Field>
      </div>
      {denial.data === null && (
        <label className="row">
          <input
            type="checkbox"
            name="cluster"
            onChange={(event) => setForCluster(event.target.checked)}
          />
          For the cluster and all roles
        </label>
      )}
    </>
  );
}

function add(form: FormData) {
  const text = (field: string) => String(form.get(field)).trim();
  const id = { name: text("name"), role: form.has("cluster") ? null : text("role") };
  const target: NewTarget = {
    url: text("url"),
    on: text("on") as Selection,
    heartbeat: text("heartbeat") || undefined,
    template: text("template") || undefined,
  };
  return request("POST", `${targetPath(id)}&force=${form.has("force")}`, target);
}
