/** Chooses the targets that a rollback offers. Lists of releases begin with the newest. */

import type { Release } from "./model";

/** Returns the releases that have worked, apart from those that the project already runs. */
export function rollbackTargets(releases: Release[]): Release[] {
  const current = originOf(releases, releases[0]?.number ?? 0);
  return releases.filter(
    ({ number, outcome }) => outcome === "succeeded" && originOf(releases, number) !== current,
  );
}

/** Follows complete returns back to the release that has introduced their state. */
function originOf(releases: Release[], start: number): number {
  let origin = start;
  for (const { number, outcome, returnsTo, stayed } of releases) {
    const isPartial = Object.values(stayed).some((stay) => stay.needsAttention);
    if (number === origin && outcome === "succeeded" && !isPartial) origin = returnsTo ?? origin;
  }
  return origin;
}
