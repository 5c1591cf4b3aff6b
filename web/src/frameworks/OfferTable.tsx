import { Link } from "wouter";
import type { Filter, OfferRow } from "../api/protocol";
import { Card } from "../components/Card";
import { Empty } from "../components/Placeholder";
import { Time } from "../components/Time";
import { type WindowColumn, WindowTable } from "../components/WindowTable";
import { agentPath, frameworkPath } from "../paths";
import { resourceColumns } from "../resources";

const COLUMNS: WindowColumn<OfferRow>[] = [
  {
    title: "Agent",
    cell: (offer) => <Link href={agentPath(offer.agentId)}>{offer.hostname}</Link>,
  },
  {
    title: "Framework",
    cell: (offer) => <Link href={frameworkPath(offer.frameworkId)}>{offer.frameworkName}</Link>,
  },
  { title: "Role", from: "medium", cell: (offer) => offer.role },
  ...resourceColumns((offer: OfferRow) => offer.resources),
  {
    title: "Offered",
    sortBy: "time",
    width: 110,
    align: "right",
    cell: (offer) => <Time at={offer.since} />,
  },
];

export function OfferTable({ filter }: { filter: Filter }) {
  return (
    <Card title="Offers held" flush>
      <WindowTable
        label="Offers"
        table="offers"
        filter={filter}
        columns={COLUMNS}
        empty={
          <Empty title="No offers are held">
            An offer is listed until its framework accepts or declines it.
          </Empty>
        }
      />
    </Card>
  );
}
