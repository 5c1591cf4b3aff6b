import type { InstanceVolume } from "../apps/model";

/** Returns the name that a set and `mezzo app volumes ls` give a volume. */
export function nameOf({ name, perReplica, index }: InstanceVolume): string {
  return perReplica ? `${name}[${index}]` : name;
}

export function fullNameOf(volume: InstanceVolume): string {
  return `${nameOf(volume)} of ${volume.app}`;
}

/** Names a volume that no app owns. A service's ids are `UUID#PATH`, and its role has its name. */
export function nameInRole({ name, role }: { name: string; role: string }): string {
  const path = /^[0-9a-f-]{36}#(.+)/.exec(name)?.[1];
  return path ? `${path} of ${role} (${name.slice(0, 8)})` : name;
}

interface Reserved {
  reservations?: { labels?: { labels?: { key: string }[] } }[];
}

/** Returns whether one of Mezzo's schedulers has reserved `resource`. It may be gone since. */
export function isOfScheduler(resource: unknown): boolean {
  const labels = (resource as Reserved | undefined)?.reservations?.at(-1)?.labels?.labels ?? [];
  return labels.some(({ key }) => key === "mezzo_instance_id");
}
