import { Badge } from "../components/Badge";
import { Card } from "../components/Card";
import { type Column, Table } from "../components/Table";
import { Time } from "../components/Time";
import { useScheduler } from "./api";
import { type DeploymentPlan, describeStep, subjectOf } from "./model";
import { appPath } from "./paths";

const currentStep = (plan: DeploymentPlan) => plan.steps[plan.currentStep - 1] ?? { actions: [] };

const COLUMNS: Column<DeploymentPlan>[] = [
  { title: "Action", cell: (plan) => <Badge tone="busy">{describeStep(currentStep(plan))}</Badge> },
  {
    title: "Step",
    width: 80,
    align: "right",
    from: "medium",
    cell: (plan) => `${plan.currentStep} of ${plan.steps.length}`,
  },
  { title: "Started", width: 100, align: "right", cell: ({ version }) => <Time at={version} /> },
];

/** Lists the running deployments. Errors stay hidden, because the app scheduler is optional. */
export function Deployments() {
  const { data: plans, error } = useScheduler<DeploymentPlan[]>("/v2/deployments");
  if (error || !plans?.length) return null;
  return (
    <Card title="Running deployments" flush>
      <Table
        label="Running deployments"
        columns={COLUMNS}
        rows={plans}
        rowKey={({ id }) => id}
        href={(plan) => {
          const [first] = currentStep(plan).actions;
          return appPath(first ? subjectOf(first) : "/");
        }}
      />
    </Card>
  );
}
