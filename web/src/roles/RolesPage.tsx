import { Scale } from "lucide-react";
import type { RoleRow } from "../api/protocol";
import { ListFilter } from "../components/ListFilter";
import { Meter } from "../components/Meter";
import { Page } from "../components/Page";
import { Empty } from "../components/Placeholder";
import { type WindowColumn, WindowTable } from "../components/WindowTable";
import { CPUS, formatAmounts, MEMORY, type Resource } from "../resources";
import { SetQuota, SetWeight } from "./RoleActions";

const INDENT = 16;

const COLUMNS: WindowColumn<RoleRow>[] = [
  { title: "Role", cell: (role) => <RoleName role={role} /> },
  {
    title: "Share",
    width: 124,
    from: "wide",
    cell: ({ share }) => <Meter label="Share" value={share} max={1} />,
  },
  { ...usageColumn(CPUS), width: 110 },
  { ...usageColumn(MEMORY), width: 150 },
  { title: "Guarantee", width: 170, cell: describeGuarantee },
  { title: "Weight", width: 64, align: "right", cell: (role) => role.weight },
  {
    title: "Change",
    width: 170,
    align: "right",
    cell: (role) => (
      <>
        {canHaveQuota(role) && <SetQuota role={role} />}
        <SetWeight role={role} />
      </>
    ),
  },
];

function describeGuarantee({ guarantees, preemptible }: RoleRow): string {
  return [preemptible && "Preemptible", formatAmounts(guarantees)].filter(Boolean).join(" · ");
}

function canHaveQuota({ name }: RoleRow): boolean {
  return name !== "*";
}

function usageColumn({ name, label, format }: Resource): WindowColumn<RoleRow> {
  return {
    title: `${label} / limit`,
    cell({ consumed, limits }) {
      const limit = limits[name];
      return (
        <>
          {format(consumed[name] ?? 0)}{" "}
          {limit !== undefined && <span className="muted">/ {format(limit)}</span>}
        </>
      );
    },
  };
}

function RoleName({ role: { name, next } }: { role: RoleRow }) {
  const leafStart = name.lastIndexOf("/") + 1;
  const depth = name.split("/").length - 1;
  return (
    <span style={{ paddingLeft: depth * INDENT }}>
      <span className="muted">{name.slice(0, leafStart)}</span>
      <strong>{name.slice(leafStart)}</strong>{" "}
      {next && <span className="tag">Next for offers</span>}
    </span>
  );
}

export function RolesPage() {
  return (
    <Page title="Roles" command="mezzo quota list" actions={<SetQuota />} fill>
      <ListFilter label="Filter by name">
        {(filter) => (
          <WindowTable
            label="Roles"
            table="roles"
            filter={filter}
            columns={COLUMNS}
            empty={
              <Empty icon={Scale} title="No roles yet">
                Roles divide the cluster between teams. A role appears when it has a framework, a
                quota or a weight.
              </Empty>
            }
          />
        )}
      </ListFilter>
    </Page>
  );
}
