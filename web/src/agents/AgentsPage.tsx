import { Server } from "lucide-react";
import type { AgentRow } from "../api/protocol";
import { agentCommand } from "../api/session";
import { ListFilter } from "../components/ListFilter";
import { Meter } from "../components/Meter";
import { Page } from "../components/Page";
import { Empty } from "../components/Placeholder";
import { Tags } from "../components/Tags";
import { type WindowColumn, WindowTable } from "../components/WindowTable";
import { useQueryParameter } from "../hooks/useQueryParameter";
import { agentPath } from "../paths";
import { CPUS, MEMORY, type Resource } from "../resources";
import { AgentState } from "./AgentState";

const COLUMNS: WindowColumn<AgentRow>[] = [
  {
    title: "Agent",
    sortBy: "name",
    cell: (agent) => (
      <>
        {agent.hostname}{" "}
        {agent.machineName !== agent.hostname && <span className="muted">{agent.machineName}</span>}
      </>
    ),
  },
  {
    title: "State",
    sortBy: "state",
    width: 150,
    cell: ({ state, since }) => <AgentState state={state} since={since} />,
  },
  { title: "Zone", width: 120, from: "wide", cell: (agent) => agent.zone },
  { title: "Attributes", from: "wide", cell: (agent) => <Tags values={agent.attributes} /> },
  { ...allocationColumn(CPUS), width: 156, from: "medium" },
  { ...allocationColumn(MEMORY), width: 200, from: "wide" },
  { title: "Tasks", sortBy: "tasks", width: 76, align: "right", cell: (agent) => agent.tasks },
];

function allocationColumn({ name, label, format }: Resource): WindowColumn<AgentRow> {
  return {
    title: label,
    sortBy: name,
    cell(agent) {
      const allocated = agent.allocated[name] ?? 0;
      const total = agent.total[name] ?? 0;
      return (
        <Meter label={label} value={allocated} max={total}>
          <span>
            {format(allocated)} <span className="muted">/ {format(total)}</span>
          </span>
        </Meter>
      );
    },
  };
}

export function AgentsPage() {
  const opensStorage = useQueryParameter("tab")[0] === "storage";
  return (
    <Page
      title="Agents"
      command="mezzo agents"
      status={opensStorage && <span className="muted">Open an agent to see its volumes</span>}
      fill
    >
      <ListFilter
        label="Filter by name, zone or attribute:value"
        states={["all", "active", "draining", "unreachable"]}
      >
        {(filter) => (
          <WindowTable
            label="Agents"
            table="agents"
            filter={filter}
            columns={COLUMNS}
            href={(agent) => agentPath(agent.agentId) + (opensStorage ? "/storage" : "")}
            empty={
              <Empty
                icon={Server}
                title="No agents in this view"
                command={filter.state ? undefined : agentCommand()}
              />
            }
          />
        )}
      </ListFilter>
    </Page>
  );
}
