import { useCall } from "../api/hooks";
import type { AgentDetail } from "../api/protocol";
import { Badge } from "../components/Badge";
import { Card } from "../components/Card";
import { Copy } from "../components/Copy";
import { Fact, Facts } from "../components/Facts";
import { Loaded } from "../components/Loaded";
import { Meter } from "../components/Meter";
import { Empty } from "../components/Placeholder";
import { Stat, Stats } from "../components/Stats";
import { type Column, Table } from "../components/Table";
import { Tags } from "../components/Tags";
import { Time } from "../components/Time";
import { formatCount } from "../format";
import { frameworkPath, rolePath } from "../paths";
import { CPUS, DISK, formatAmounts, MEMORY } from "../resources";
import { TaskTable } from "../tasks/TaskTable";

const FRAMEWORK_COLUMNS: Column<AgentDetail["frameworks"][number]>[] = [
  { title: "Framework", cell: (framework) => framework.name },
  { title: "Allocated", cell: (framework) => formatAmounts(framework.allocated) },
  { title: "Tasks", from: "medium", cell: (framework) => framework.tasks },
];

const ROLE_COLUMNS: Column<AgentDetail["roles"][number]>[] = [
  { title: "Role", cell: ({ role }) => role },
  { title: "Allocated", cell: (role) => formatAmounts(role.allocated) },
  { title: "Reserved", from: "medium", cell: (role) => formatAmounts(role.reserved) },
];

export function AgentSummary({ agent }: { agent: AgentDetail }) {
  const { agentId, frameworks, roles } = agent;
  const empty = <Empty title="Nothing is allocated" />;
  return (
    <>
      <Allocation agent={agent} />
      <div className="split">
        <div className="stack">
          <Card title="Active tasks" flush>
            <TaskTable filter={{ agentId, state: "active" }} />
          </Card>
          <Card title="Resources by framework" flush>
            <Table
              label="Frameworks"
              columns={FRAMEWORK_COLUMNS}
              rows={frameworks}
              rowKey={(row) => row.frameworkId}
              href={(row) => frameworkPath(row.frameworkId)}
              empty={empty}
            />
          </Card>
          <Card title="Resources by role" flush>
            <Table
              label="Roles"
              columns={ROLE_COLUMNS}
              rows={roles}
              rowKey={(row) => row.role}
              href={(row) => rolePath(row.role)}
              empty={empty}
            />
          </Card>
        </div>
        <div className="stack">
          <Details agent={agent} />
          {agent.state !== "suspect" && <Enforcement agentId={agentId} />}
        </div>
      </div>
    </>
  );
}

function Allocation({ agent }: { agent: AgentDetail }) {
  return (
    <Stats>
      {[CPUS, MEMORY, DISK].map(({ name, label, format }) => {
        const allocated = agent.allocated[name] ?? 0;
        const total = agent.total[name] ?? 0;
        return (
          <Stat
            key={name}
            label={`${label} allocated`}
            detail={
              <Meter label={label} value={allocated} max={total}>
                of {format(total)}
              </Meter>
            }
          >
            {format(allocated)}
          </Stat>
        );
      })}
      <Stat label="Tasks" detail={`in ${formatCount(agent.frameworks.length, "framework")}`}>
        {agent.tasks}
      </Stat>
    </Stats>
  );
}

function Details({ agent }: { agent: AgentDetail }) {
  return (
    <Card title="Details">
      <Facts>
        <Fact label="Id">
          <Copy text={agent.agentId} />
        </Fact>
        <Fact label="Machine">{agent.machineName}</Fact>
        <Fact label="Address">
          <Copy text={`${agent.hostname}:${agent.port}`} />
        </Fact>
        <Fact label="Region">{agent.region}</Fact>
        <Fact label="Zone">{agent.zone}</Fact>
        <Fact label="Capacity">{formatAmounts(agent.total)}</Fact>
        <Fact label="Can lend">{formatAmounts(agent.revocable)}</Fact>
        <Fact label="Lent">{formatAmounts(agent.lent)}</Fact>
        <Fact label="Attributes">
          <Tags values={agent.attributes} />
        </Fact>
        <Fact label="API version">{agent.version}</Fact>
        <Fact label="Registered">
          <Time at={agent.registeredAt} />
        </Fact>
      </Facts>
    </Card>
  );
}

function Enforcement({ agentId }: { agentId: string }) {
  return (
    <Card title="Kernel enforcement">
      <Loaded remote={useCall("agentFeatures", { agentId })}>
        {({ features_off = [] }) =>
          features_off.length === 0 ? (
            <Badge tone="good">All kernel features are on</Badge>
          ) : (
            <ul className="stack">
              {features_off.map(({ name, reason, instead }) => (
                <li key={name}>
                  <Badge tone="idle">
                    <code>{name}</code> is off
                  </Badge>
                  <p className="muted">
                    {reason}; {instead}
                  </p>
                </li>
              ))}
            </ul>
          )
        }
      </Loaded>
    </Card>
  );
}
