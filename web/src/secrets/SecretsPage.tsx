import { KeyRound } from "lucide-react";
import { useState } from "react";
import { useCall } from "../api/hooks";
import type { SecretInfo, SecretsResponse } from "../api/protocol";
import { Badge } from "../components/Badge";
import { Button } from "../components/Button";
import { Loaded } from "../components/Loaded";
import { Notice } from "../components/Notice";
import { Page } from "../components/Page";
import { Empty } from "../components/Placeholder";
import { type Column, Table } from "../components/Table";
import { Time } from "../components/Time";
import { RemoveSecret, type Report, SetSecret } from "./SecretActions";

const latest = ({ versions }: SecretInfo) => versions.at(-1) ?? versions[0];

const COLUMNS: Column<SecretInfo>[] = [
  { title: "Secret", cell: ({ name }) => name },
  { title: "Role", cell: ({ role }) => role },
  {
    title: "Version",
    width: 120,
    from: "medium",
    cell: (secret) =>
      latest(secret).unreadable ? <Badge tone="bad">Unreadable</Badge> : latest(secret).version,
  },
  {
    title: "Changed",
    width: 140,
    from: "wide",
    cell: (secret) => <Time at={latest(secret).created} />,
  },
  { title: "Author", from: "wide", cell: (secret) => latest(secret).author },
];

export default function SecretsPage() {
  // The last secret of each earlier page.
  const [cursors, setCursors] = useState<SecretInfo[]>([]);
  const [outcome, setOutcome] = useState<string>();
  const after = cursors.at(-1);
  const page = useCall("secrets", { list: { after_role: after?.role, after_name: after?.name } });
  const status = useCall("secrets", { get_status: {} }).data?.status;
  const problem = status && problemOf(status);
  // A value must not leave the browser before the connection is known to be confidential.
  const denied = status ? problem : "The state of the secret store is not known yet.";

  const report: Report = (change) => change.then(setOutcome).finally(page.reload);
  const actions: Column<SecretInfo> = {
    title: "Actions",
    width: 180,
    align: "right",
    cell: (secret) => (
      <>
        <SetSecret secret={secret} denied={denied} report={report} />
        <RemoveSecret secret={secret} report={report} />
      </>
    ),
  };

  return (
    <Page
      title="Secrets"
      command="mezzo secret ls"
      actions={<SetSecret denied={denied} report={report} />}
    >
      {problem && <Notice tone="warning">{problem}</Notice>}
      {outcome && <Notice tone="good">{outcome}</Notice>}
      <Loaded remote={page}>
        {({ secrets = [], more }) => (
          <>
            <Table
              label="Secrets"
              rows={secrets}
              rowKey={({ role, name }) => `${role} ${name}`}
              columns={[...COLUMNS, actions]}
              empty={
                <Empty icon={KeyRound} title="No secrets">
                  This page lists the secrets of the roles that you may manage.
                </Empty>
              }
            />
            {(after || more) && (
              <div className="row">
                <Button disabled={!after} onClick={() => setCursors(cursors.slice(0, -1))}>
                  Previous
                </Button>
                <Button
                  disabled={!more}
                  onClick={() => setCursors([...cursors, ...secrets.slice(-1)])}
                >
                  Next
                </Button>
              </div>
            )}
          </>
        )}
      </Loaded>
    </Page>
  );
}

/** Returns the reason why no value can be stored. */
function problemOf({ problem, confidential }: NonNullable<SecretsResponse["status"]>) {
  if (problem) return `Secrets cannot be set: ${problem}`;
  // The leader does not see the browser's connection to a follower or a proxy.
  if (confidential && window.isSecureContext) return undefined;
  return "Secrets cannot be set, because this connection uses neither TLS nor loopback.";
}
