import { HardDrive } from "lucide-react";
import type { VolumeRow } from "../api/protocol";
import type { InstanceVolume, SetBackups } from "../apps/model";
import { groupPath } from "../apps/paths";
import { LinkButton } from "../components/Button";
import { ListFilter } from "../components/ListFilter";
import { Page } from "../components/Page";
import { Empty } from "../components/Placeholder";
import { Time } from "../components/Time";
import { type WindowColumn, WindowTable } from "../components/WindowTable";
import { formatMebibytes } from "../format";
import { agentPath } from "../paths";
import { LastBackup, useBackups } from "./Backups";
import { setOf } from "./backupState";
import { DestroyVolume } from "./DestroyVolume";
import { nameOf, ProjectVolumeState, useVolumes } from "./ProjectVolumes";
import { VolumeState } from "./VolumeState";

/** Finds a row's volume among those of the projects. The master sees only running users. */
type Lookup = (row: VolumeRow) => InstanceVolume | undefined;

function columnsOf(
  inProject: Lookup,
  backupsOf: (row: VolumeRow) => SetBackups | undefined,
): WindowColumn<VolumeRow>[] {
  function name(row: VolumeRow) {
    const volume = inProject(row);
    return volume ? `${nameOf(volume)} of ${volume.app}` : row.name;
  }

  function state(row: VolumeRow) {
    const volume = inProject(row);
    if (volume) return <ProjectVolumeState state={volume.state} />;
    return <VolumeState isInUse={row.state === "used"} />;
  }

  function lastBackup(row: VolumeRow) {
    const backups = backupsOf(row);
    return backups && <LastBackup backups={backups} />;
  }

  return [
    { title: "Volume", sortBy: "name", cell: name },
    { title: "State", sortBy: "state", width: 110, cell: state },
    { title: "Role", width: 130, cell: (row) => row.role },
    { title: "Creator", width: 120, from: "wide", cell: (row) => row.principal },
    { title: "Agent", width: 160, cell: (row) => row.hostname },
    {
      title: "Size",
      sortBy: "disk",
      width: 90,
      align: "right",
      cell: (row) => formatMebibytes(row.sizeMib),
    },
    {
      title: "Last use",
      width: 120,
      cell: (row) => ((inProject(row) ?? row).state === "used" ? "Now" : lastUse(row)),
    },
    { title: "Last backup", width: 120, from: "medium", cell: lastBackup },
    {
      title: "Action",
      width: 120,
      align: "right",
      cell: (row) => row.state === "unused" && !inProject(row) && <DestroyVolume volume={row} />,
    },
  ];
}

function lastUse({ lastUsedAt }: VolumeRow) {
  return lastUsedAt ? <Time at={lastUsedAt} /> : <span className="muted">Unknown</span>;
}

export function VolumesPage() {
  const byId = new Map(useVolumes("/").map((volume) => [volume.id, volume]));
  const sets = useBackups("/");

  function inProject(row: VolumeRow) {
    const volume = byId.get(row.name);
    return volume?.ofProject ? volume : undefined;
  }

  function backupsOf(row: VolumeRow) {
    const volume = byId.get(row.name);
    return volume && setOf(volume, sets);
  }

  function pathOf(row: VolumeRow) {
    const volume = inProject(row);
    return volume ? groupPath(volume.app, "app") : `${agentPath(row.agentId)}/storage`;
  }

  return (
    <Page
      title="Volumes"
      command="mezzo volumes --kind persistent"
      actions={<LinkButton href="/agents?tab=storage">Named volumes by agent</LinkButton>}
      fill
    >
      <ListFilter label="Filter by name" states={["all", "used", "unused"]}>
        {(filter) => (
          <WindowTable
            label="Volumes"
            table="volumes"
            filter={filter}
            columns={columnsOf(inProject, backupsOf)}
            href={pathOf}
            empty={
              <Empty icon={HardDrive} title="No persistent volumes in this view">
                A persistent volume keeps an app's data when its task ends. Named volumes are listed
                on their agent's page.
              </Empty>
            }
          />
        )}
      </ListFilter>
    </Page>
  );
}
