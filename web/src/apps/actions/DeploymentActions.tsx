import { ChevronsUp, Undo2 } from "lucide-react";
import { planned, request } from "../api";
import { type AppStatus, type Deployment, type DeploymentPlan, subjectOf } from "../model";
import { AppAction } from "./AppAction";

interface DeploymentActionsProps {
  status: AppStatus;
  deployment: Deployment;
  plan?: DeploymentPlan;
}

export function DeploymentActions({ status, deployment, plan }: DeploymentActionsProps) {
  const { id } = status.app;
  // A new app has no earlier configuration, and scaling is not a release.
  const isRelease = plan?.steps.some(({ actions }) =>
    actions.some((entry) => entry.action.startsWith("Restart") && subjectOf(entry) === id),
  );
  return (
    <>
      {plan && isRelease && (
        // The key closes the dialog if another deployment, such as a rollback, takes over.
        <AppAction
          key={plan.id}
          status={status}
          label="Roll back"
          icon={Undo2}
          command={`mezzo app rollback ${id}`}
          {...planned("rollback", id, () => ({}))}
        >
          <p>
            Returns to the last configuration that worked. Other apps, volumes and the number of
            instances stay as they are.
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
