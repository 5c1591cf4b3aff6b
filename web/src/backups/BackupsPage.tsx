import { Archive } from "lucide-react";
import { useScheduler } from "../apps/api";
import type { BackupOverview, DataSet, SetBackups } from "../apps/model";
import { appPath, groupPath } from "../apps/paths";
import { StatusBadge } from "../components/Badge";
import { Current } from "../components/Current";
import { Notice } from "../components/Notice";
import { Page } from "../components/Page";
import { Empty } from "../components/Placeholder";
import { Problems } from "../components/Problems";
import { worstFirst } from "../components/status";
import type { Column } from "../components/Table";
import { TableCard } from "../components/TableCard";
import { formatList } from "../format";
import { SET_COLUMNS } from "../volumes/Backups";
import { nameOfSet, stateOf } from "../volumes/backupState";
import { MastersBackupCard } from "./MastersBackupCard";
import { setProblem, type StorageRow, storageRows } from "./model";
import { ServiceBackups } from "./ServiceBackups";

const VOLUME_COLUMNS: Column<SetBackups>[] = [
  { title: "Volumes", cell: ({ set }) => nameOfSet(set) },
  { title: "State", width: 125, cell: (backups) => <StatusBadge status={stateOf(backups)} /> },
  ...SET_COLUMNS.map((column) => ({ from: "medium" as const, ...column })),
];

const STORAGE_COLUMNS: Column<StorageRow>[] = [
  { title: "Role", width: 120, cell: ({ role }) => role },
  { title: "Bucket", cell: bucketOf },
  {
    title: "Endpoint",
    from: "medium",
    cell: ({ location }) => typeof location === "object" && location.endpoint,
  },
];

export default function BackupsPage() {
  const overview = useScheduler<BackupOverview>("/mezzo/v1/backup-overview");
  return (
    <Page title="Backups" command="mezzo status">
      <Current remote={overview}>{(data) => <Volumes {...data} />}</Current>
      <ServiceBackups />
      <MastersBackupCard />
      {overview.data && !overview.error && <Storages rows={storageRows(overview.data)} />}
    </Page>
  );
}

function Volumes({ sets, unmanagedData }: BackupOverview) {
  const rows = sets.map(({ backups }) => backups);
  return (
    <>
      <Problems problems={sets.flatMap(setProblem)} />
      {unmanagedData.length > 0 && (
        <Notice tone="warning">
          No backup covers the host paths, named volumes and external volumes of{" "}
          {formatList(unmanagedData, 20)}.
        </Notice>
      )}
      <TableCard
        label="Apps and projects"
        columns={VOLUME_COLUMNS}
        rows={worstFirst(rows, stateOf)}
        rowKey={({ set }) => nameOfSet(set)}
        href={({ set }) => ownerPath(set)}
        empty={
          <Empty icon={Archive} title="No volumes" command="mezzo app update APP --backup @daily">
            None of the apps that you may view has a volume. Give each app with data a schedule.
          </Empty>
        }
      />
    </>
  );
}

function ownerPath({ owner, ofProject }: DataSet): string {
  return ofProject ? groupPath(owner, "app") : appPath(owner);
}

function Storages({ rows }: { rows: StorageRow[] }) {
  return (
    <>
      <TableCard
        label="Storage"
        columns={STORAGE_COLUMNS}
        rows={rows}
        rowKey={({ role }) => role}
        empty={
          <Empty title="No storage" command="mezzo backup storage set s3://BUCKET --access-key ID">
            Each role has its own bucket. You see the buckets of the roles whose secrets you may
            manage.
          </Empty>
        }
      />
      {rows.some(({ location }) => location === "hidden") && (
        <p className="muted">You see only the buckets of the roles whose secrets you may manage.</p>
      )}
    </>
  );
}

function bucketOf({ location }: StorageRow) {
  if (location === "none") return <StatusBadge status={{ tone: "warning", label: "Missing" }} />;
  return location === "hidden" ? <span className="muted">Hidden</span> : location.url;
}
