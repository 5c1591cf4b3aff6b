import type { Denial } from "../api/protocol";
import { Badge } from "../components/Badge";
import { Card } from "../components/Card";
import { type Column, Table } from "../components/Table";
import { Time } from "../components/Time";

const COLUMNS: Column<Denial>[] = [
  { title: "Attempt", cell: describeAttempt },
  { title: "Process", width: 150, from: "medium", cell: ({ command }) => <code>{command}</code> },
  {
    title: "Result",
    width: 112,
    cell: ({ enforced }) =>
      enforced ? <Badge tone="bad">Denied</Badge> : <Badge tone="warning">Observed</Badge>,
  },
  {
    title: "Time",
    width: 110,
    align: "right",
    from: "medium",
    cell: ({ timestamp }) => <Time at={timestamp} />,
  },
];

function describeAttempt({ port, device }: Denial): string {
  if (device) {
    const { block, major = 0, minor = 0 } = device;
    return `Use ${block ? "block" : "character"} device ${major}:${minor}`;
  }
  return `${port?.way === "LISTEN" ? "Listen on" : "Bind"} ${port?.port ? `port ${port.port}` : "an ephemeral port"}`;
}

export function Denials({ denials }: { denials: Denial[] }) {
  return (
    <Card title="Latest denials" flush>
      <Table
        label="Denials"
        columns={COLUMNS}
        rows={denials.toReversed()}
        rowKey={(denial) => JSON.stringify(denial)}
      />
    </Card>
  );
}
