import type { DataSet, InstanceVolume, SetBackups } from "../apps/model";
import type { Status } from "../components/status";
import { nameOf } from "./names";

/** Follows `State::of` in `frameworks/health/src/backups.rs`, as `mezzo status` does. */
export function stateOf(backups: SetBackups): Status {
  if (!backups.policy) return { tone: "warning", label: "No schedule" };
  if (backups.lastFailure) return { tone: "bad", label: "Failed" };
  if (backups.overdue) return { tone: "bad", label: "Overdue" };
  if (!backups.hasStorage) return { tone: "warning", label: "No storage" };
  if (!backups.lastBackup) return { tone: "busy", label: "Pending" };
  if (backups.lastBackup.warning) return { tone: "warning", label: "Degraded" };
  return { tone: "good", label: "Up to date" };
}

export function nameOfSet({ volumes, owner }: DataSet): string {
  return `${volumes.join(", ")} of ${owner}`;
}

/** Returns the set that has the current data of a volume. */
export function setOf(volume: InstanceVolume, sets: SetBackups[]): SetBackups | undefined {
  const { app, ofProject, state } = volume;
  const isCurrent = state === "used" || state === "idle" || (state === "kept" && ofProject);
  if (!isCurrent) return undefined;

  const entry = nameOf(volume);
  return sets.find(
    ({ set }) => set.owner === app && set.ofProject === ofProject && set.volumes.includes(entry),
  );
}
