import { usePermission, useWatch } from "../api/hooks";
import { callOperator } from "../api/operator";
import type { FrameworkDetail } from "../api/protocol";
import { ActionButton } from "../components/ActionButton";
import { Card } from "../components/Card";
import { Copy } from "../components/Copy";
import { Fact, Facts } from "../components/Facts";
import { MissingPage } from "../components/MissingPage";
import { Page } from "../components/Page";
import { Stat, Stats } from "../components/Stats";
import { Time } from "../components/Time";
import { Explanation } from "../explain/Explanation";
import {
  formatConstant,
  formatCount,
  formatDuration,
  formatNumber,
  formatPercent,
  shellQuote,
} from "../format";
import { impactOf } from "../harms/impact";
import { usePathSegments } from "../hooks/usePathSegments";
import { frameworkPath } from "../paths";
import { CPUS, MEMORY } from "../resources";
import { TaskList } from "../tasks/TaskTable";
import { FrameworkState } from "./FrameworkState";
import { OfferTable } from "./OfferTable";

const LIST = { label: "Frameworks", href: "/frameworks" };

interface Props {
  framework: FrameworkDetail;
}

export function FrameworkPage() {
  const [, frameworkId = "", tab] = usePathSegments();
  const remote = useWatch("framework", { frameworkId });
  const framework = remote.data;
  if (!framework) {
    return <MissingPage kind="Framework" id={frameworkId} list={LIST} remote={remote} />;
  }

  const path = frameworkPath(frameworkId);
  return (
    <Page
      title={framework.name || frameworkId}
      crumbs={[LIST]}
      command={`mezzo explain framework ${shellQuote(frameworkId)}`}
      status={<FrameworkState state={framework.state} />}
      actions={framework.state !== "completed" && <TearDown framework={framework} />}
      fill={tab === "tasks"}
      tabs={[
        { label: "Summary", href: path },
        { label: "Tasks", href: `${path}/tasks` },
      ]}
    >
      {tab === "tasks" ? <TaskList scope={{ frameworkId }} /> : <Summary framework={framework} />}
    </Page>
  );
}

function Summary({ framework }: Props) {
  const { frameworkId, state, tasks, offers, allocated, offered, share, fairShare } = framework;
  return (
    <>
      <Stats>
        <Stat label="Tasks" detail={`${formatCount(offers, "offer")} held`}>
          {formatNumber(tasks)}
        </Stat>
        {[CPUS, MEMORY].map(({ name, label, format }) => (
          <Stat
            key={name}
            label={`${label} allocated`}
            detail={`${format(offered[name] ?? 0)} offered`}
          >
            {format(allocated[name] ?? 0)}
          </Stat>
        ))}
        <Stat label="Dominant share" detail={`Fair share ${formatPercent(fairShare)}`}>
          {formatPercent(share)}
        </Stat>
      </Stats>
      <div className="split">
        <div className="stack">
          {state !== "completed" && <Explanation frameworkId={frameworkId} />}
          <OfferTable filter={{ frameworkId }} />
        </div>
        <Details framework={framework} />
      </div>
    </>
  );
}

function Details({ framework }: Props) {
  return (
    <Card title="Details">
      <Facts>
        <Fact label="Id">
          <Copy text={framework.frameworkId} />
        </Fact>
        <Fact label="Roles">{framework.roles.join(", ")}</Fact>
        <Fact label="Principal">{framework.principal}</Fact>
        <Fact label="User">{framework.user}</Fact>
        <Fact label="Host">{framework.hostname}</Fact>
        <Fact label="Web address">{framework.webUrl && <Copy text={framework.webUrl} />}</Fact>
        <Fact label="Failover timeout">{formatDuration(framework.failoverTimeoutSeconds)}</Fact>
        <Fact label="Capabilities">{framework.capabilities.map(formatConstant).join(", ")}</Fact>
        <Fact label="Registered">
          <Time at={framework.registeredAt} />
        </Fact>
        <Fact label="Ended">{framework.endedAt && <Time at={framework.endedAt} />}</Fact>
      </Facts>
    </Card>
  );
}

function TearDown({ framework: { frameworkId, name, principal, tasks } }: Props) {
  return (
    <ActionButton
      label="Tear down"
      variant="danger"
      title={`Tear down ${name}?`}
      confirmText={name}
      command={`mezzo frameworks remove ${shellQuote(frameworkId)}`}
      denied={usePermission("teardown_frameworks", principal)}
      plan={() => impactOf({ action: "removeFramework", frameworkId }, name)}
      run={() => callOperator("TEARDOWN", { framework_id: { value: frameworkId } })}
    >
      <p>This kills {formatCount(tasks, "task")} and removes the framework permanently.</p>
    </ActionButton>
  );
}
