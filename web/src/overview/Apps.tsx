import { Link } from "wouter";
import type { AppPage, AppStatus } from "../apps/model";
import { appPath } from "../apps/paths";
import { AppBadge, needsAttention } from "../apps/states";
import { Card } from "../components/Card";
import { type Column, Table } from "../components/Table";
import { Time } from "../components/Time";
import { formatNumber } from "../format";

const ROWS_MAX = 6;

const COLUMNS: Column<AppStatus>[] = [
  { title: "Name", cell: ({ app }) => app.id },
  { title: "State", width: 130, cell: (status) => <AppBadge status={status} /> },
  {
    title: "Ready",
    width: 90,
    align: "right",
    from: "medium",
    cell: ({ ready, target }) => `${ready} / ${target}`,
  },
  {
    title: "Deployed",
    width: 120,
    align: "right",
    from: "medium",
    cell: ({ app }) => <Time at={app.version} />,
  },
];

/** Lists the apps that are down or need attention, and then the apps that were deployed last. */
export function Apps({ page: { apps, total } }: { page: AppPage }) {
  if (total === 0) return null;
  const rows = apps.toSorted(
    (left, right) =>
      Number(right.down ?? false) - Number(left.down ?? false) ||
      Number(needsAttention(right)) - Number(needsAttention(left)) ||
      right.app.version.localeCompare(left.app.version),
  );
  const link = (
    <Link className="muted" href="/apps">
      Show all {total > ROWS_MAX && formatNumber(total)}
    </Link>
  );
  return (
    <Card title="Apps" actions={link} flush>
      <Table
        label="Latest apps"
        columns={COLUMNS}
        rows={rows.slice(0, ROWS_MAX)}
        rowKey={({ app }) => app.id}
        href={({ app }) => appPath(app.id)}
        logsHref={({ app }) => `${appPath(app.id)}/logs`}
      />
    </Card>
  );
}
