import { Database } from "lucide-react";
import { useScheduler } from "../apps/api";
import { Loaded } from "../components/Loaded";
import { Page } from "../components/Page";
import { Empty } from "../components/Placeholder";
import { type Column, Table } from "../components/Table";
import type { ServiceStatus } from "./model";
import { StateBadge } from "./StateBadge";

const COLUMNS: Column<ServiceStatus>[] = [
  { title: "Service", cell: ({ name }) => name },
  { title: "State", width: 120, cell: ({ state }) => <StateBadge state={state} /> },
  { title: "Package", from: "medium", cell: (service) => `${service.package} ${service.version}` },
  { title: "Activity", from: "wide", cell: ({ reasons }) => reasons[0] },
  {
    title: "Ready",
    width: 80,
    align: "right",
    cell: ({ nodes }) => `${nodes.filter(({ state }) => state === "ready").length}/${nodes.length}`,
  },
];

export default function ServicesPage() {
  const services = useScheduler<ServiceStatus[]>("/v1/services");
  return (
    <Page title="Services" command="mezzo service ls">
      <Loaded remote={services}>
        {(rows) => (
          <Table
            label="Services"
            rows={rows}
            rowKey={({ name }) => name}
            columns={COLUMNS}
            href={({ name }) => `/services/${name}`}
            empty={
              <Empty icon={Database} title="No services yet">
                Try <code>mezzo service create kafka --profile dev</code>.
              </Empty>
            }
          />
        )}
      </Loaded>
    </Page>
  );
}
