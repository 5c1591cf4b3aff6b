import { RefreshCw, Wrench } from "lucide-react";
import { useCall, usePermission } from "../api/hooks";
import { Badge } from "../components/Badge";
import { IconButton } from "../components/Button";
import { Loaded } from "../components/Loaded";
import { Page } from "../components/Page";
import { Empty } from "../components/Placeholder";
import { type Column, Table } from "../components/Table";
import { Time } from "../components/Time";
import { formatDuration } from "../format";
import { Schedule, Start, Stop, Unschedule } from "./MaintenanceActions";
import { listMachines, type Machine, NANOSECONDS_PER_SECOND } from "./schedule";

const COLUMNS: Column<Machine>[] = [
  { title: "Machine", cell: (machine) => machine.name },
  {
    title: "State",
    width: 130,
    cell: ({ isDown }) =>
      isDown ? <Badge tone="warning">Down</Badge> : <Badge tone="busy">Scheduled</Badge>,
  },
  {
    title: "Start",
    width: 200,
    cell: ({ start }) => <Time at={start.nanoseconds / NANOSECONDS_PER_SECOND} absolute />,
  },
  {
    title: "Duration",
    width: 110,
    cell: ({ duration }) =>
      duration ? formatDuration(duration.nanoseconds / NANOSECONDS_PER_SECOND) : "Unlimited",
  },
  {
    title: "Frameworks",
    width: 180,
    cell: ({ answers }) =>
      answers.length > 0 &&
      `${answers.filter((answer) => answer === "ACCEPT").length} of ${answers.length} agreed to leave`,
  },
];

export function MaintenancePage() {
  const schedule = useCall("operator", { type: "GET_MAINTENANCE_SCHEDULE" });
  const status = useCall("operator", { type: "GET_MAINTENANCE_STATUS" });
  const reload = () => {
    schedule.reload();
    status.reload();
  };
  const edit = { denied: usePermission("update_maintenance_schedules"), onDone: reload };
  const start = { denied: usePermission("start_maintenances"), onDone: reload };
  const stop = { denied: usePermission("stop_maintenances"), onDone: reload };
  const actions: Column<Machine> = {
    title: "Actions",
    width: 200,
    align: "right",
    cell: (machine) =>
      machine.isDown ? (
        <Stop machine={machine} {...stop} />
      ) : (
        <>
          <Unschedule machine={machine} {...edit} /> <Start machine={machine} {...start} />
        </>
      ),
  };

  return (
    <Page
      title="Maintenance"
      command="mezzo maintenance schedule"
      actions={
        <>
          <IconButton icon={RefreshCw} label="Refresh" onClick={reload} />
          <Schedule {...edit} />
        </>
      }
    >
      <Loaded
        remote={{ data: status.data && schedule.data, error: schedule.error ?? status.error }}
      >
        {(response) => (
          <Table
            label="Machines"
            columns={[...COLUMNS, actions]}
            rows={listMachines(response, status.data)}
            rowKey={(machine) => machine.name}
            href={({ id }) => `/agents?q=${encodeURIComponent(id.hostname ?? id.ip ?? "")}`}
            empty={
              <Empty icon={Wrench} title="No maintenance is scheduled">
                A maintenance window asks frameworks to move their tasks before a machine goes down.
              </Empty>
            }
          />
        )}
      </Loaded>
    </Page>
  );
}
