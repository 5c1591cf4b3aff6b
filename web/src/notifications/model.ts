/** The targets of notifications. `frameworks/apps/notifications` documents their fields. */

import type { Tone } from "../components/Badge";
import type { DeliveryStatus, Selection, TargetStatus } from "../generated/notifications";

export type * from "../generated/notifications";

export const TARGETS_PATH = "/mezzo/v1/notifications";

export const SELECTIONS: Record<Selection, string> = {
  failures: "Problems and their ends",
  all: "All events",
};

/** A target without a role belongs to the cluster. */
export type TargetId = Pick<TargetStatus, "name" | "role">;

export function targetPath({ name, role }: TargetId, action = ""): string {
  const owner = new URLSearchParams(role === null ? { cluster: "true" } : { role });
  return `${TARGETS_PATH}/${encodeURIComponent(name)}${action}?${owner}`;
}

/** Returns the object of the permission `manage_apps`. The cluster's targets need all objects. */
export function groupOf(role: string | null): string | undefined {
  return role === null ? undefined : `/${role}/`;
}

export function deliveryState({ lastSuccess, failure }: DeliveryStatus): [Tone, string] {
  if (failure) return ["bad", "Failed"];
  return lastSuccess ? ["good", "Delivered"] : ["idle", "Nothing sent yet"];
}
