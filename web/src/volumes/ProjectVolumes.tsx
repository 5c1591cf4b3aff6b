import { useMachineNames } from "../agents/useMachineNames";
import { useScheduler } from "../apps/api";
import type { InstanceVolume, VolumeState } from "../apps/model";
import { lastSegment } from "../apps/paths";
import { StatusBadge } from "../components/Badge";
import { Card } from "../components/Card";
import { Notice } from "../components/Notice";
import type { Status } from "../components/status";
import { type Column, Table } from "../components/Table";
import { formatMebibytes } from "../format";
import { nameOf } from "./names";

const STATES: Record<VolumeState, Status> = {
  used: { tone: "good", label: "In use" },
  idle: { tone: "idle", label: "Idle" },
  kept: { tone: "idle", label: "Kept" },
  incoming: { tone: "busy", label: "Incoming" },
  replaced: { tone: "idle", label: "Replaced" },
  contested: { tone: "bad", label: "Contested" },
};

const COLUMNS: Column<InstanceVolume>[] = [
  { title: "Volume", cell: nameOf },
  { title: "Project", from: "wide", cell: ({ app }) => app },
  { title: "State", width: 110, cell: ({ state }) => <ProjectVolumeState state={state} /> },
  { title: "Users", from: "medium", cell: ({ users }) => users.map(lastSegment).join(", ") },
  { title: "Agent", from: "medium", cell: ({ host }) => host },
  { title: "ID", width: 100, from: "wide", cell: ({ shortId }) => <code>{shortId}</code> },
  {
    title: "Used",
    width: 90,
    align: "right",
    cell: ({ usedMb }) =>
      usedMb === null ? <span className="muted">Unknown</span> : formatMebibytes(usedMb),
  },
  {
    title: "Limit",
    width: 90,
    align: "right",
    from: "medium",
    cell: ({ grows, sizeMb }) =>
      grows ? <span className="muted">None</span> : formatMebibytes(sizeMb),
  },
];

export function ProjectVolumeState({ state }: { state: VolumeState }) {
  return <StatusBadge status={STATES[state]} />;
}

/** Follows the volumes in the group `id`, or those that the app `id` owns or mounts. */
export function useVolumes(id: string): InstanceVolume[] {
  return useScheduler<InstanceVolume[]>(`/mezzo/v1/volumes${id}`).data ?? [];
}

/** Follows the volumes of the projects in the group `id`, or those that the app `id` mounts. */
export function useProjectVolumes(id: string): InstanceVolume[] {
  return useVolumes(id).filter(({ ofProject }) => ofProject);
}

export function ProjectVolumes({ id }: { id: string }) {
  const volumes = useProjectVolumes(id);
  if (volumes.length === 0) return null;
  return (
    <>
      {volumes
        .filter(({ growthRefusal }) => growthRefusal)
        .map((volume) => (
          <Notice key={volume.id} tone="warning">
            The growth of the volume {nameOf(volume)} ends: {volume.growthRefusal}
          </Notice>
        ))}
      <Card title="Volumes" flush>
        <VolumeTable volumes={volumes} />
      </Card>
    </>
  );
}

function VolumeTable({ volumes }: { volumes: InstanceVolume[] }) {
  const machineOf = useMachineNames();
  const rows = volumes.map((volume) => ({ ...volume, host: machineOf(volume.host) }));
  return <Table label="Volumes" columns={COLUMNS} rows={rows} rowKey={(volume) => volume.id} />;
}
