import { useWatch } from "../api/hooks";
import type { AgentRow } from "../api/protocol";
import { MissingPage } from "../components/MissingPage";
import { Notice } from "../components/Notice";
import { Page } from "../components/Page";
import { Time } from "../components/Time";
import { shellQuote } from "../format";
import { OfferTable } from "../frameworks/OfferTable";
import { usePathSegments } from "../hooks/usePathSegments";
import { agentPath } from "../paths";
import { AgentVolumes } from "../volumes/AgentVolumes";
import { TaskList } from "../tasks/TaskTable";
import { AgentActions } from "./AgentActions";
import { AgentImages } from "./AgentImages";
import { AGENT_STATES, AgentState } from "./AgentState";
import { AgentSummary } from "./AgentSummary";
import { Silence } from "./Silence";

const LIST = { label: "Agents", href: "/agents" };

export function AgentPage() {
  const [, agentId = "", tab] = usePathSegments();
  const remote = useWatch("agent", { agentId });
  const agent = remote.data;
  if (!agent) return <MissingPage kind="Agent" id={agentId} list={LIST} remote={remote} />;

  const path = agentPath(agentId);
  return (
    <Page
      title={agent.hostname || agentId}
      crumbs={[LIST]}
      command={`mezzo explain agent ${shellQuote(agentId)}`}
      status={<AgentState state={agent.state} />}
      actions={<AgentActions agent={agent} />}
      fill={tab === "tasks"}
      tabs={[
        { label: "Summary", href: path },
        { label: "Tasks", href: `${path}/tasks` },
        { label: "Storage", href: `${path}/storage` },
        { label: "Offers", href: `${path}/offers` },
      ]}
    >
      <StateNotice agent={agent} />
      {agent.problems?.map((problem) => (
        <Notice key={problem} tone="warning">
          The agent reports that {problem}
        </Notice>
      ))}
      {!tab && <AgentSummary agent={agent} />}
      {tab === "tasks" && <TaskList scope={{ agentId }} />}
      {tab === "storage" && (
        <>
          <AgentVolumes agentId={agentId} />
          <AgentImages agentId={agentId} />
        </>
      )}
      {tab === "offers" && <OfferTable filter={{ agentId }} />}
    </Page>
  );
}

function StateNotice({ agent: { state, hostname, since } }: { agent: AgentRow }) {
  const { tone, meaning } = AGENT_STATES[state];
  if (!meaning) return null;
  if (state === "suspect") {
    return (
      <Notice tone={tone}>
        <Silence host={hostname} since={since} />. {meaning}
      </Notice>
    );
  }
  const hasStartTime = state !== "deactivated" && state !== "shutting_down";
  return (
    <Notice tone={tone}>
      {meaning}{" "}
      {hasStartTime && (
        <span className="muted">
          Since <Time at={since} absolute />
        </span>
      )}
    </Notice>
  );
}
