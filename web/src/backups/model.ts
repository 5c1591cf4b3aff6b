/** Judges the backups of volumes, of services and of the masters, as `mezzo status` does. */

import type { BackupOverview, MastersBackup, SetReport, StorageLocation } from "../apps/model";
import type { Problem, Status } from "../components/status";
import type { BackupState, BackupStatus, ServiceStatus } from "../services/model";
import { nameOfSet, stateOf } from "../volumes/backupState";

export type Service = ServiceStatus & { backups: BackupStatus };

export const SERVICE_STATES: Record<BackupState, Status> = {
  failed: { tone: "bad", label: "Failed" },
  overdue: { tone: "bad", label: "Overdue" },
  unscheduled: { tone: "warning", label: "No schedule" },
  pending: { tone: "busy", label: "Pending" },
  good: { tone: "good", label: "Up to date" },
};

export function setProblem({ backups, remedy }: SetReport): Problem[] {
  if (!remedy) return [];
  const { tone, label } = stateOf(backups);
  return [{ tone, subject: nameOfSet(backups.set), text: `${label.toLowerCase()}; ${remedy}` }];
}

/** Leaves out the services whose packages have no backups. */
export function withBackups(services: ServiceStatus[]): Service[] {
  return services.filter((service): service is Service => service.backups !== undefined);
}

/** Returns the services that have no backups at all, including the data of deleted services. */
export function withoutBackups(services: ServiceStatus[]): Problem[] {
  const names = services.filter(({ backups }) => !backups).map(({ name }) => name);
  return names.map((name) => ({
    tone: "idle",
    subject: `Service ${name}`,
    text: "no backup covers the data",
  }));
}

export function serviceProblem(service: Service): Problem[] {
  const { tone, label } = SERVICE_STATES[service.backups.state];
  const remedy = serviceRemedy(service);
  if (!remedy) return [];
  return [{ tone, subject: `Service ${service.name}`, text: `${label.toLowerCase()}; ${remedy}` }];
}

function serviceRemedy(service: Service): string | undefined {
  const { name, backups } = service;
  const backUp = `run \`mezzo service run ${name} backup\``;
  switch (backups.state) {
    case "good":
      return undefined;
    case "pending":
      return `wait, or ${backUp}`;
    case "unscheduled":
      return backups.storage_parameter && !backups.storage_role
        ? `run \`mezzo service update ${name} --set ${backups.storage_parameter}=true\``
        : `\`mezzo service packages ${service.package}\` lists the settings of backups`;
    case "failed":
    case "overdue": {
      const cause = failureOf(service) ?? `\`mezzo service explain ${name}\` gives the reason`;
      return `${cause}; then ${backUp}`;
    }
  }
}

function failureOf({ plans }: ServiceStatus): string | undefined {
  const phases = plans.filter(({ name }) => name === "backup").flatMap(({ phases }) => phases);
  const step = phases.flatMap(({ steps }) => steps).find(({ state }) => state === "failed");
  return step && `${step.node}: ${step.message}`;
}

/** `now` is in Unix seconds. */
export function mastersState({ overdueAt, problem }: MastersBackup, now: number): Status {
  if (Date.parse(overdueAt) <= now * 1000) return { tone: "bad", label: "Overdue" };
  return problem ? { tone: "warning", label: "Degraded" } : { tone: "good", label: "Up to date" };
}

export interface StorageRow {
  role: string;
  /** `hidden` if the role has a storage that the user may not see. */
  location: StorageLocation | "hidden" | "none";
}

/** Returns a row for each role that has a visible storage or volumes. */
export function storageRows({ storages, sets }: BackupOverview): StorageRow[] {
  const roles = new Map<string, StorageRow["location"]>();
  for (const { backups } of sets) {
    roles.set(backups.set.role, backups.hasStorage ? "hidden" : "none");
  }
  for (const storage of storages) roles.set(storage.role, storage);
  const rows = Array.from(roles, ([role, location]) => ({ role, location }));
  return rows.sort((left, right) => left.role.localeCompare(right.role));
}
