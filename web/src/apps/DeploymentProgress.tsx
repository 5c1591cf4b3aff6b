import { useState } from "react";
import { Badge, type Tone } from "../components/Badge";
import { Card } from "../components/Card";
import { Meter } from "../components/Meter";
import { Notice } from "../components/Notice";
import { Time } from "../components/Time";
import { formatCount } from "../format";
import { DeploymentActions } from "./actions/DeploymentActions";
import { useScheduler, useSchedulerOnce } from "./api";
import { type AppStatus, type Deployment, type DeploymentPlan, describeStep } from "./model";

export function DeploymentProgress({
  status,
  deployment,
}: {
  status: AppStatus;
  deployment: Deployment;
}) {
  const plan = useScheduler<DeploymentPlan[]>("/v2/deployments").data?.find(
    ({ id }) => id === deployment.id,
  );
  const { instances, target } = status;
  const ready = instances.filter(({ outdated, state }) => !outdated && state === "ready").length;
  const outdated = instances.filter((instance) => instance.outdated).length;
  return (
    <Card
      title="Deployment"
      actions={<DeploymentActions status={status} deployment={deployment} plan={plan} />}
    >
      <div className="deployment stack">
        <Meter label="Progress of the deployment" value={ready} max={target} />
        <div className="row">
          {plan && <Steps {...plan} />}
          <p className="muted">
            {ready} of {formatCount(target, "instance")} up to date and ready
            {outdated > 0 && ` · ${outdated} to replace`} · started <Time at={deployment.version} />
          </p>
        </div>
        {deployment.state === "paused" && (
          <Notice tone="warning">Paused: {deployment.reason}</Notice>
        )}
        {deployment.state === "awaitingPromotion" && (
          <Notice tone="busy">
            The canaries are ready. Promote the version to replace the other instances.
          </Notice>
        )}
      </div>
    </Card>
  );
}

function Steps({ steps, currentStep }: DeploymentPlan) {
  return (
    <ol className="steps row" aria-label="Steps">
      {steps.map((step, index) => (
        <li key={index} aria-current={index + 1 === currentStep && "step"}>
          <Badge tone={stepTone(index + 1, currentStep)}>{describeStep(step)}</Badge>
        </li>
      ))}
    </ol>
  );
}

function stepTone(step: number, currentStep: number): Tone {
  if (step === currentStep) return "busy";
  return step < currentStep ? "good" : "idle";
}

/** Reports the failure of a deployment that the page has seen. Its rollback would hide it otherwise. */
export function DeploymentOutcome({ running }: { running: Deployment | null }) {
  const [[newest, previous], setSeen] = useState<[string?, string?]>([]);
  if (running && running.id !== newest) setSeen([running.id, newest]);
  return (
    <>
      {previous && <FailureNotice id={previous} rollbackId={newest} />}
      {newest && !running && <FailureNotice id={newest} />}
    </>
  );
}

/** With `rollbackId`, reports only a failure that led to that deployment. */
function FailureNotice({ id, rollbackId }: { id: string; rollbackId?: string }) {
  const ended = useSchedulerOnce<Deployment>(`/mezzo/v1/deployments/${id}`).data;
  if (ended?.state !== "failed" || (rollbackId && ended.rollbackId !== rollbackId)) return null;
  return (
    <Notice tone="warning">
      The deployment of <Time at={ended.version} absolute />{" "}
      {ended.rollbackId ? "was rolled back" : "failed"}
      {ended.reason && `: ${ended.reason}`}
    </Notice>
  );
}
