import { useWatch } from "../api/hooks";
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

const LIST = { label: "Agents", href: "/agents" };

export function AgentPage() {
  const [, agentId = "", tab] = usePathSegments();
  const remote = useWatch("agent", { agentId });
  const agent = remote.data;
  if (!agent) return <MissingPage kind="Agent" id={agentId} list={LIST} remote={remote} />;

  const path = agentPath(agentId);
  const { tone, meaning } = AGENT_STATES[agent.state];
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
      {meaning && (
        <Notice tone={tone}>
          {meaning}{" "}
          {agent.state !== "deactivated" && (
            <span className="muted">
              Since <Time at={agent.since} absolute />
            </span>
          )}
        </Notice>
      )}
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
