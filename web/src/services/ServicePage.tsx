import { useScheduler } from "../apps/api";
import { Card } from "../components/Card";
import { Fact, Facts } from "../components/Facts";
import { Loaded } from "../components/Loaded";
import { Notice } from "../components/Notice";
import { Page } from "../components/Page";
import { type Column, Table } from "../components/Table";
import { Journal } from "../journal/Journal";
import { OpenProblems } from "../journal/OpenProblems";
import {
  type Endpoints,
  hasEnded,
  type NodeStatus,
  type PlanStatus,
  type ServiceStatus,
  TONES,
} from "./model";
import { PlanProgress } from "./PlanProgress";
import { StateBadge } from "./StateBadge";

const NODE_COLUMNS: Column<NodeStatus>[] = [
  { title: "Node", cell: ({ name, leader }) => (leader ? `${name} (leader)` : name) },
  {
    title: "State",
    width: 170,
    cell: (node) => <StateBadge state={node.state} silentSince={node.silent_since} />,
  },
  { title: "Agent", from: "medium", cell: ({ agent }) => agent },
  {
    title: "Ports",
    from: "wide",
    cell: ({ ports }) =>
      Object.entries(ports)
        .map((port) => port.join(" "))
        .join(", "),
  },
];

const PLAN_COLUMNS: Column<PlanStatus>[] = [
  { title: "Plan", cell: ({ name }) => name },
  { title: "State", width: 140, cell: ({ state }) => <StateBadge state={state} /> },
];

export default function ServicePage({ params }: { params: { name: string; tab?: string } }) {
  const { name, tab } = params;
  const path = `/services/${encodeURIComponent(name)}`;
  const remote = useScheduler<ServiceStatus>(`/v1${path}`);
  const command = tab === "events" ? "events" : "service status";
  return (
    <Page
      title={name}
      crumbs={[{ label: "Services", href: "/services" }]}
      command={remote.data && `mezzo ${command} ${remote.data.name}`}
      status={remote.data && <StateBadge state={remote.data.state} />}
      tabs={[
        { label: "Overview", href: path },
        { label: "Events", href: `${path}/events` },
      ]}
    >
      {tab === "events" ? (
        <Journal service={name} />
      ) : (
        <Loaded remote={remote}>{(service) => <Details {...service} />}</Loaded>
      )}
    </Page>
  );
}

function Details({ name, state, reasons, plans, nodes, parameters }: ServiceStatus) {
  const clients = useScheduler<Endpoints>(`/v1/services/${name}/endpoints`);
  return (
    <>
      <OpenProblems service={name} />
      {reasons.length > 0 && (
        <Notice tone={TONES[state]}>
          {reasons.map((reason, index) => (
            <p key={index}>{reason}</p>
          ))}
        </Notice>
      )}
      {plans.map(
        (plan) => !hasEnded(plan) && <PlanProgress key={plan.id} service={name} plan={plan} />,
      )}
      <Card title="Nodes" flush>
        <Table
          label="Nodes"
          rows={nodes}
          rowKey={(node) => node.name}
          columns={NODE_COLUMNS}
          href={(node) => `/tasks?q=${name}.${node.name}.`}
        />
      </Card>
      {clients.data?.warnings?.map((warning) => (
        <Notice key={warning} tone={TONES.degraded}>
          {warning}
        </Notice>
      ))}
      {clients.data && <Values title="Endpoints" values={clients.data.endpoints} />}
      <Values title="Parameters" values={parameters} />
      <Card title="Ended plans" flush>
        <Table
          label="Ended plans"
          rows={plans.filter(hasEnded)}
          rowKey={({ id }) => String(id)}
          columns={PLAN_COLUMNS}
        />
      </Card>
    </>
  );
}

function Values({ title, values }: { title: string; values: ServiceStatus["parameters"] }) {
  return (
    <Card title={title}>
      <Facts>
        {Object.entries(values).map(([label, value]) => (
          <Fact key={label} label={label}>
            {String(value)}
          </Fact>
        ))}
      </Facts>
    </Card>
  );
}
