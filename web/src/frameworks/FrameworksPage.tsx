import { Workflow } from "lucide-react";
import type { FrameworkRow } from "../api/protocol";
import { ListFilter } from "../components/ListFilter";
import { Meter } from "../components/Meter";
import { Page } from "../components/Page";
import { Empty } from "../components/Placeholder";
import { Time } from "../components/Time";
import { type WindowColumn, WindowTable } from "../components/WindowTable";
import { formatNumber } from "../format";
import { frameworkPath } from "../paths";
import { resourceColumns } from "../resources";
import { FrameworkState } from "./FrameworkState";

const COLUMNS: WindowColumn<FrameworkRow>[] = [
  { title: "Framework", sortBy: "name", cell: ({ name, frameworkId }) => name || frameworkId },
  {
    title: "State",
    sortBy: "state",
    width: 140,
    cell: ({ state }) => <FrameworkState state={state} />,
  },
  { title: "Roles", from: "wide", cell: ({ roles }) => roles.join(", ") },
  {
    title: "Share",
    width: 120,
    from: "wide",
    cell: ({ share }) => <Meter label="Share" value={share} max={1} />,
  },
  {
    title: "Tasks",
    sortBy: "tasks",
    width: 80,
    align: "right",
    from: "medium",
    cell: ({ tasks }) => formatNumber(tasks),
  },
  ...resourceColumns((framework: FrameworkRow) => framework.allocated),
  {
    title: "Registered",
    sortBy: "time",
    width: 120,
    align: "right",
    from: "wide",
    cell: ({ registeredAt }) => <Time at={registeredAt} />,
  },
];

export function FrameworksPage() {
  return (
    <Page title="Frameworks" command="mezzo frameworks --all" fill>
      <ListFilter
        label="Filter by name or id"
        states={["all", "active", "disconnected", "completed"]}
      >
        {(filter) => (
          <WindowTable
            label="Frameworks"
            table="frameworks"
            filter={filter}
            columns={COLUMNS}
            href={({ frameworkId }) => frameworkPath(frameworkId)}
            empty={
              <Empty icon={Workflow} title="No frameworks in this view">
                Frameworks are the schedulers that decide what runs where.
              </Empty>
            }
          />
        )}
      </ListFilter>
    </Page>
  );
}
