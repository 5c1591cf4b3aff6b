/** The harms that a scheduler lists, and the user's answer; see `frameworks/harms`. */

import type { AppChange } from "../apps/model";
import { lastSegment } from "../apps/paths";
import type { Harm } from "../generated/harms";

export type * from "../generated/harms";

/** What a change would do. */
export interface Preview {
  changes?: AppChange[];
  effects?: string[];
  harms?: Harm[];
}

/** Returns the text that the user must type to give up data, or an empty text. */
export function ownersOfLostData(harms: Harm[]): string {
  const losses = harms.filter(({ kind }) => kind === "dataLoss");
  return [...new Set(losses.map(({ name }) => lastSegment(name)))].join(" ");
}

const FLAGS: Record<Harm["kind"], string> = {
  dataLoss: "--delete-data",
  downtime: "--allow-downtime",
  secondWriter: "--allow-second-writer",
  splitTraffic: "--split-traffic",
  overwrite: "--overwrite",
  lostProtection: "--end-protection",
  unchecked: "--unchecked",
};

/** Adds the flags that confirm `harms` to a `mezzo` command. */
export function withFlags(command: string, harms: Harm[]): string {
  // In a removal, the flag for a loss that the request implies would also delete the volumes.
  const needed = harms.filter(({ impliedBy }) => impliedBy !== "request");
  return [command, ...new Set(needed.map(({ kind }) => FLAGS[kind]))].join(" ");
}

/** Adds the parameter `confirm` to the path of a request. */
export function confirming(path: string, harms: Harm[]): string {
  if (harms.length === 0) return path;
  return `${path}${path.includes("?") ? "&" : "?"}confirm=${harms.map(({ id }) => id).join(",")}`;
}

/** Returns the harms of `latest` that the user has not seen. */
export function unseen(latest: Harm[], seen: Harm[]): Harm[] {
  return latest.filter(({ id }) => !seen.some((harm) => harm.id === id));
}
