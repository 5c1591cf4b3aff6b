import type { Amounts } from "./api/protocol";
import type { WindowColumn } from "./components/WindowTable";
import { formatCount, formatMebibytes, formatNumber } from "./format";

export const CPUS = { name: "cpus", label: "CPUs", format: formatNumber } as const;
export const MEMORY = { name: "mem", label: "Memory", format: formatMebibytes } as const;
export const DISK = { name: "disk", label: "Disk", format: formatMebibytes } as const;

export type Resource = typeof CPUS | typeof MEMORY | typeof DISK;

/** Returns a text such as "2 CPUs · 4 GiB", or "" if there are no amounts. */
export function formatAmounts({ cpus, mem, disk, ...others }: Amounts): string {
  return [
    cpus !== undefined && formatCount(cpus, "CPU"),
    mem !== undefined && formatMebibytes(mem),
    disk !== undefined && `${formatMebibytes(disk)} disk`,
    ...Object.entries(others).map(([name, amount = 0]) => `${formatNumber(amount)} ${name}`),
  ]
    .filter(Boolean)
    .join(" · ");
}

/** Returns the table columns for CPUs and memory. */
export function resourceColumns<Row>(amounts: (row: Row) => Amounts): WindowColumn<Row>[] {
  return [CPUS, MEMORY].map(({ name, label, format }) => ({
    title: label,
    sortBy: name,
    width: 84,
    align: "right",
    from: "medium",
    cell: (row) => format(amounts(row)[name] ?? 0),
  }));
}
