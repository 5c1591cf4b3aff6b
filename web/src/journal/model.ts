/** The entries of the journal. `frameworks/journal` documents their fields. */

import { appPath, groupPath } from "../apps/paths";
import type { Tone } from "../components/Badge";
import type { Entry, Kind, Subject } from "../generated/journal";

export type * from "../generated/journal";

export const KIND_LABELS: Record<Kind, string> = {
  release: "Release",
  rollback: "Rollback",
  change: "Change",
  plan: "Plan",
  crash: "Crash",
  forcedStop: "Forced stop",
  down: "Down",
  crashLoop: "Crash loop",
  releaseFailed: "Failed release",
  jobFailed: "Failed job",
  jobMissed: "Missed job",
  planFailed: "Failed plan",
  planMissed: "Missed plan",
  finding: "Cluster check",
  other: "Other",
};

/** The subject of a page. `app` can also be a job or a group. */
export interface Scope {
  app?: string;
  service?: string;
}

export interface JournalQuery extends Scope {
  /** Selects the open problems, or all other entries. */
  open: boolean;
  limit: number;
  /** A part of the subject's name. */
  name?: string;
  /** A {@link Kind}, or "problems" for all kinds of problems. */
  kind?: string;
  since?: string;
}

export function journalPath({ kind, ...query }: JournalQuery, api = "/mezzo/v1"): string {
  const kinds = kind === "problems" ? { problems: true } : { kinds: kind };
  const parameters = Object.entries({ ...query, ...kinds })
    .filter(([, value]) => value !== undefined && value !== "")
    .map(([name, value]) => [name, String(value)]);
  return `${api}/journal?${new URLSearchParams(parameters)}`;
}

export function subjectPath({ kind, name }: Subject): string | undefined {
  switch (kind) {
    case "app":
    case "job":
      return appPath(name, kind);
    case "project":
      return groupPath(name, "app");
    case "service":
      return `/services/${encodeURIComponent(name)}`;
    case "cluster":
      return undefined;
  }
}

/** Returns the page with the output around the beginning of a problem. */
export function logsPath({ subject, problem, firstTime }: Entry): string | undefined {
  if (!problem || subject.kind === "service" || subject.kind === "cluster") return undefined;
  const tab = subject.kind === "project" ? "&tab=logs&" : "/logs?";
  return `${subjectPath(subject)}${tab}at=${firstTime}`;
}

export function toneOf({ problem }: Entry): Tone {
  if (!problem) return "idle";
  return problem.endTime ? "warning" : "bad";
}

/** Returns the beginning of a problem, or the latest occurrence of a fact. */
export function timeOf({ problem, firstTime, lastTime }: Entry): string {
  return problem ? firstTime : lastTime;
}

/** Sorts by {@link timeOf}. A page is in the order of its news, in which an end moves a problem. */
export function newestFirst(entries: Entry[]): Entry[] {
  return entries
    .toReversed()
    .sort((left, right) => Date.parse(timeOf(right)) - Date.parse(timeOf(left)));
}
