/** The parts that the actions of apps and jobs share. */

import { Pencil, Trash2 } from "lucide-react";
import type { ComponentProps } from "react";
import { useLocation } from "wouter";
import { usePermission } from "../../api/hooks";
import { ActionButton } from "../../components/ActionButton";
import { Button, LinkButton } from "../../components/Button";
import { request } from "../api";
import { type AppStatus, kindOf } from "../model";
import { appPath, lastSegment } from "../paths";

interface AppActionProps extends Omit<
  ComponentProps<typeof ActionButton>,
  "title" | "denied" | "run"
> {
  status: AppStatus;
  /** True if the action starts a deployment, which a running deployment blocks. */
  deploys?: boolean;
  run: (force: boolean, form: FormData) => Promise<unknown>;
}

export function AppAction({ status, deploys, run, children, ...button }: AppActionProps) {
  const { id } = status.app;
  const denied = usePermission("manage_apps", id);
  return (
    <ActionButton
      {...button}
      title={`${button.label} ${id}`}
      denied={denied}
      run={(form) => run(form.has("force"), form)}
    >
      {children}
      {deploys && status.deployment && <ForceField />}
    </ActionButton>
  );
}

export function ForceField() {
  return (
    <label className="row">
      <input type="checkbox" name="force" />
      Interrupt running deployments (force)
    </label>
  );
}

export function Remove({ status }: { status: AppStatus }) {
  const { app } = status;
  const kind = kindOf(app);
  const [, navigate] = useLocation();

  async function remove() {
    await request("DELETE", `/v2/apps${app.id}`);
    navigate(`/${kind}s`);
  }

  return (
    <AppAction
      status={status}
      label="Remove"
      variant="danger"
      icon={Trash2}
      confirmText={lastSegment(app.id)}
      command={`mezzo ${kind} rm ${app.id}`}
      run={remove}
    >
      <p>
        Stops all tasks of the {kind} and deletes its versions.{" "}
        {app.residency && <strong>The data in its persistent volumes is deleted too.</strong>}
        {app.mezzo.volumes && "Its project keeps the data in its volumes."}
      </p>
    </AppAction>
  );
}

export function Edit({ status: { app } }: { status: AppStatus }) {
  const denied = usePermission("manage_apps", app.id);
  if (denied) return <Button denied={denied}>Edit</Button>;
  return (
    <LinkButton variant="primary" icon={Pencil} href={`${appPath(app.id, kindOf(app))}/edit`}>
      Edit
    </LinkButton>
  );
}
