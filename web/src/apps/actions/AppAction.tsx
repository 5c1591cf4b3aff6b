/** The parts that the actions of apps and jobs share. */

import { Pencil, Trash2 } from "lucide-react";
import type { ComponentProps } from "react";
import { useLocation } from "wouter";
import { usePermission } from "../../api/hooks";
import { ActionButton } from "../../components/ActionButton";
import { Button, LinkButton } from "../../components/Button";
import { planned } from "../api";
import { type AppStatus, type Kind, kindOf } from "../model";
import { appPath, lastSegment } from "../paths";

interface AppActionProps extends Omit<ComponentProps<typeof ActionButton>, "title" | "denied"> {
  status: AppStatus;
  /** True if the action starts a deployment, which a running deployment blocks. */
  deploys?: boolean;
}

export function AppAction({ status, deploys, children, ...button }: AppActionProps) {
  const { id } = status.app;
  const denied = usePermission("manage_apps", id);
  return (
    <ActionButton {...button} title={`${button.label} ${id}`} denied={denied}>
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

export function DeleteDataField() {
  return (
    <label className="row">
      <input type="checkbox" name="deleteData" />
      Also delete the data in the volumes
    </label>
  );
}

/** Returns the `plan` and the `run` that remove an app, a job or a project. */
export function useRemoval(id: string, kind: Kind) {
  const [, navigate] = useLocation();
  const body = (form: FormData) => ({ deleteData: form.has("deleteData") });
  return planned("remove", id, body, () => navigate(`/${kind}s`));
}

export function Remove({ status }: { status: AppStatus }) {
  const { app } = status;
  const kind = kindOf(app);
  return (
    <AppAction
      status={status}
      label="Remove"
      variant="danger"
      icon={Trash2}
      confirmText={lastSegment(app.id)}
      command={`mezzo ${kind} rm ${app.id}`}
      {...useRemoval(app.id, kind)}
    >
      <p>Stops all tasks of the {kind} and deletes its versions.</p>
      {(app.residency || app.mezzo.volumes) && <DeleteDataField />}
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
