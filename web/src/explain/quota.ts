import type { Amounts, RoleRow } from "../api/protocol";
import { CPUS, DISK, MEMORY } from "../resources";

type Quota = Pick<RoleRow, "name" | "limits" | "consumed">;

/** Half of the precision of resources. */
const ROUNDING_ERROR = 0.0005;

/** Returns the limits of `role` and its ancestors that leave less than `needed`. */
export function blockingLimits(quotas: Quota[], role: string, needed: Amounts) {
  return quotas
    .filter(({ name }) => `${role}/`.startsWith(`${name}/`))
    .flatMap(({ name, limits, consumed }) =>
      [CPUS, MEMORY, DISK].map((resource) => {
        const left = (limits[resource.name] ?? Infinity) - (consumed[resource.name] ?? 0);
        return { role: name, resource, left: Math.max(left, 0) };
      }),
    )
    .filter(({ resource, left }) => (needed[resource.name] ?? 0) > left + ROUNDING_ERROR);
}
