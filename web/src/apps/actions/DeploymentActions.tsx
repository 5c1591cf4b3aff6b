import { ChevronsUp, Undo2 } from "lucide-react";
import { request } from "../api";
import type { AppStatus, Deployment, DeploymentPlan } from "../model";
import { AppAction } from "./AppAction";

interface DeploymentActionsProps {
  status: AppStatus;
  deployment: Deployment;
  plan?: DeploymentPlan;
}

export function DeploymentActions({ status, deployment, plan }: DeploymentActionsProps) {
  const { id } = status.app;
  // Undoing the first deployment would remove the app.
  const createsApp = plan?.steps.some(({ actions }) =>
    actions.some(({ action, app }) => action === "StartApplication" && app === id),
  );
  return (
    <>
      {plan && !createsApp && (
        // The key closes the dialog if another deployment, such as a rollback, takes over.
        <AppAction
          key={plan.id}
          status={status}
          label="Roll back"
          icon={Undo2}
          command={`mezzo app rollback ${id}`}
          run={() => request("DELETE", `/v2/deployments/${plan.id}`)}
        >
          <p>
            Returns {[...plan.affectedApps, ...plan.affectedPods].join(", ")} to the state before
            this deployment.
          </p>
        </AppAction>
      )}
      {deployment.state !== "running" && (
        <AppAction
          status={status}
          label="Promote"
          variant="primary"
          icon={ChevronsUp}
          command={`mezzo app promote ${id}`}
          run={() => request("POST", `/mezzo/v1/promote${id}`)}
        >
          <p>Continues the deployment, which replaces the remaining instances.</p>
        </AppAction>
      )}
    </>
  );
}
