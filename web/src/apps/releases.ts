/** Chooses the targets that a rollback offers. Lists of releases begin with the newest. */

import type { Outcome, Release, Timestamp } from "./model";

const FAILURES: Outcome[] = ["failed", "returned", "partly returned"];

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

/** A version that changes only settings belongs to the app's previous release. */
export function isFailedVersion(releases: Release[], app: string, version: Timestamp): boolean {
  const release = releases.find(({ apps, time }) => app in apps && time <= version);
  return release !== undefined && FAILURES.includes(release.outcome);
}
