import { Bell } from "lucide-react";
import { useScheduler } from "../apps/api";
import { Badge } from "../components/Badge";
import { Card } from "../components/Card";
import { Fact, Facts } from "../components/Facts";
import { Loaded } from "../components/Loaded";
import { Notice } from "../components/Notice";
import { Page } from "../components/Page";
import { Empty } from "../components/Placeholder";
import { Time } from "../components/Time";
import { capitalize, formatCount } from "../format";
import { AddTarget } from "./AddTarget";
import {
  deliveryState,
  type DeliveryStatus,
  SELECTIONS,
  TARGETS_PATH,
  targetPath,
  type TargetStatus,
} from "./model";
import { TargetActions } from "./TargetActions";

export default function NotificationsPage() {
  const remote = useScheduler<TargetStatus[]>(TARGETS_PATH);
  return (
    <Page title="Notifications" command="mezzo notify ls" actions={<AddTarget />}>
      <Loaded remote={remote}>{(targets) => <Targets targets={targets} />}</Loaded>
    </Page>
  );
}

function Targets({ targets }: { targets: TargetStatus[] }) {
  if (targets.length === 0) {
    return (
      <Empty icon={Bell} title="No targets" command="mezzo notify add chat < url.txt">
        A target is a webhook that gets a message when a problem begins, and when it ends.
      </Empty>
    );
  }
  return (
    <ul className="stack" aria-label="Targets">
      {targets.map((target) => (
        <li key={targetPath(target)}>
          <Target target={target} />
        </li>
      ))}
    </ul>
  );
}

function Target({ target }: { target: TargetStatus }) {
  const { name, role, on, author, hasTemplate, messages, heartbeat, problem } = target;
  return (
    <Card title={name} actions={<TargetActions target={target} />}>
      <div className="stack">
        {problem && <Notice tone="warning">{capitalize(problem)}</Notice>}
        <Facts>
          <Fact label="Events of">
            {role === null ? "The cluster and all roles" : `Role ${role}`}
          </Fact>
          <Fact label="Sends">{SELECTIONS[on] + (hasTemplate ? ", with a template" : "")}</Fact>
          <Fact label="Last message">
            <Delivery status={messages} />
          </Fact>
          <Fact label="Last heartbeat">{heartbeat && <Delivery status={heartbeat} />}</Fact>
          <Fact label="Author">{author}</Fact>
        </Facts>
      </div>
    </Card>
  );
}

function Delivery({ status }: { status: DeliveryStatus }) {
  const { lastSuccess, failure } = status;
  const [tone, label] = deliveryState(status);
  return (
    <>
      <Badge tone={tone}>{label}</Badge>{" "}
      {failure ? (
        <>
          {formatCount(failure.attempts, "time")} since <Time at={failure.since} absolute />:{" "}
          {failure.reason}
        </>
      ) : (
        lastSuccess && <Time at={lastSuccess} />
      )}
    </>
  );
}
