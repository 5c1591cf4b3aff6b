import { connection } from "../api/connection";
import { usePermission, useWatch } from "../api/hooks";
import type { Masters } from "../api/protocol";
import { ActionButton } from "../components/ActionButton";
import { Badge } from "../components/Badge";
import { Copy } from "../components/Copy";
import { Loaded } from "../components/Loaded";
import { Page } from "../components/Page";
import { Stat, Stats } from "../components/Stats";
import { type Column, Table } from "../components/Table";
import { Time } from "../components/Time";
import { formatNumber } from "../format";

type Master = Masters["masters"][number];

const COLUMNS: Column<Master>[] = [
  { title: "Address", cell: ({ address }) => <Copy text={address} /> },
  { title: "State", width: 104, cell: (master) => <MasterState master={master} /> },
  { title: "Node", width: 180, cell: ({ nodeId }) => nodeId },
  { title: "Votes", width: 70, cell: ({ votes }) => (votes ? "Yes" : "No") },
  { title: "Version", width: 100, cell: ({ release }) => release },
  {
    title: "Entries behind",
    width: 110,
    align: "right",
    cell: ({ behind }) => formatNumber(behind),
  },
  {
    title: "Action",
    width: 120,
    align: "right",
    cell: (master) =>
      master.votes && master.active && !master.leads && <HandOver successor={master} />,
  },
];

export function MastersPage() {
  return (
    <Page title="Masters" command="mezzo masters">
      <Loaded remote={useWatch("masters", {})}>
        {(group) => (
          <>
            <Quorum group={group} />
            <Table
              label="Masters"
              columns={COLUMNS}
              rows={group.masters}
              rowKey={({ nodeId }) => String(nodeId)}
            />
            <p className="muted">
              Cluster id <Copy text={group.clusterId} />
            </p>
          </>
        )}
      </Loaded>
    </Page>
  );
}

function Quorum({ group: { masters, term, electedAt, lastIndex } }: { group: Masters }) {
  const voters = masters.filter((master) => master.votes);
  const responding = voters.filter((master) => master.active).length;
  const majority = Math.floor(voters.length / 2) + 1;
  return (
    <Stats>
      <Stat label="Voters responding" detail={`A majority is ${majority}`}>
        {responding} of {voters.length}
      </Stat>
      <Stat label="Failures tolerated" detail={voters.length < 3 && "Three masters tolerate one"}>
        {Math.max(responding - majority, 0)}
      </Stat>
      <Stat
        label="Term"
        detail={
          <>
            Elected <Time at={electedAt} />
          </>
        }
      >
        {formatNumber(term)}
      </Stat>
      <Stat label="Replicated log" detail="Index of the last entry">
        {formatNumber(lastIndex)}
      </Stat>
    </Stats>
  );
}

function MasterState({ master: { leads, active, votes } }: { master: Master }) {
  if (leads)
    return (
      <Badge tone="good">
        <strong>Leading</strong>
      </Badge>
    );
  if (!active) return <Badge tone="bad">Silent</Badge>;
  return votes ? <Badge tone="good">Following</Badge> : <Badge tone="busy">Joining</Badge>;
}

function HandOver({ successor: { nodeId, address } }: { successor: Master }) {
  return (
    <ActionButton
      label="Hand over"
      title={`Hand over the leadership to ${address}?`}
      denied={usePermission("manage_masters")}
      run={() => connection.call("handOver", { nodeId })}
    >
      <p>Agents, frameworks and this page reconnect to the new leader. Tasks keep running.</p>
    </ActionButton>
  );
}
