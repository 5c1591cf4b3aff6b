import { HardDrive } from "lucide-react";
import type { VolumeRow } from "../api/protocol";
import { LinkButton } from "../components/Button";
import { ListFilter } from "../components/ListFilter";
import { Page } from "../components/Page";
import { Empty } from "../components/Placeholder";
import { Time } from "../components/Time";
import { type WindowColumn, WindowTable } from "../components/WindowTable";
import { formatMebibytes } from "../format";
import { agentPath } from "../paths";
import { DestroyVolume } from "./DestroyVolume";
import { VolumeState } from "./VolumeState";

const COLUMNS: WindowColumn<VolumeRow>[] = [
  { title: "Volume", sortBy: "name", cell: (volume) => volume.name },
  {
    title: "State",
    sortBy: "state",
    width: 96,
    cell: ({ state }) => <VolumeState isInUse={state === "used"} />,
  },
  { title: "Role", width: 130, cell: (volume) => volume.role },
  { title: "Creator", width: 120, from: "wide", cell: (volume) => volume.principal },
  { title: "Agent", width: 160, cell: (volume) => volume.hostname },
  {
    title: "Size",
    sortBy: "disk",
    width: 90,
    align: "right",
    cell: (volume) => formatMebibytes(volume.sizeMib),
  },
  { title: "Last use", width: 120, cell: lastUse },
  {
    title: "Action",
    width: 120,
    align: "right",
    cell: (volume) => volume.state === "unused" && <DestroyVolume volume={volume} />,
  },
];

function lastUse({ state, lastUsedAt }: VolumeRow) {
  if (state === "used") return "Now";
  return lastUsedAt ? <Time at={lastUsedAt} /> : <span className="muted">Unknown</span>;
}

export function VolumesPage() {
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
            columns={COLUMNS}
            href={({ agentId }) => `${agentPath(agentId)}/storage`}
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
