import { usePermission } from "../api/hooks";
import { request } from "../apps/api";
import { ActionButton } from "../components/ActionButton";
import { Badge } from "../components/Badge";
import { Card } from "../components/Card";
import { Fact, Facts } from "../components/Facts";
import { Meter } from "../components/Meter";
import { confirming } from "../harms/model";
import { type PlanStatus, TONES } from "./model";
import { StateBadge } from "./StateBadge";

const ACTIONS = {
  pause: { label: "Pause", effect: "The current step finishes, and no further step begins." },
  resume: { label: "Resume", effect: "The plan continues with its next step." },
  retry: { label: "Retry", effect: "The failed task runs again." },
  cancel: {
    label: "Cancel plan",
    effect: "The current step finishes, and the other steps are dropped. Nothing is rolled back.",
  },
};

interface PlanProps {
  service: string;
  plan: PlanStatus;
}

export function PlanProgress(props: PlanProps) {
  const { name, state, phases } = props.plan;
  const steps = phases.flatMap((phase) => phase.steps);
  const done = steps.filter((step) => step.state === "complete").length;
  const toggle = state === "paused" ? "resume" : "pause";
  const actions = (
    <>
      <StateBadge state={state} />
      <PlanAction {...props} action={state === "failed" ? "retry" : toggle} />
      <PlanAction {...props} action="cancel" />
    </>
  );
  return (
    <Card title={`Plan ${name}`} actions={actions}>
      <div className="stack">
        <Meter label={`Progress of ${name}`} value={done} max={steps.length}>
          {done} of {steps.length} steps
        </Meter>
        <Facts>
          {phases.map((phase, index) => (
            <Fact key={index} label={phase.name}>
              <div className="row">
                {phase.steps.map((step) => (
                  <Badge key={step.node} tone={TONES[step.state]}>
                    {step.node}: {step.state}
                  </Badge>
                ))}
              </div>
            </Fact>
          ))}
        </Facts>
      </div>
    </Card>
  );
}

function PlanAction({ service, plan, action }: PlanProps & { action: keyof typeof ACTIONS }) {
  const denied = usePermission("manage_services", service);
  const { label, effect } = ACTIONS[action];
  const path = `/v1/services/${service}/plans/${action}?plan=${plan.id}`;
  return (
    <ActionButton
      label={label}
      title={`${label} ${plan.name}`}
      denied={denied}
      command={`mezzo service plan ${action} ${service} ${plan.id}`}
      run={(_, confirmed) => request("POST", confirming(path, confirmed))}
    >
      <p>{effect}</p>
    </ActionButton>
  );
}
