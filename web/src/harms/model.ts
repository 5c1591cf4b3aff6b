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

/** Adds the parameter `confirm` to the path of a request. */
export function confirming(path: string, harms: Harm[]): string {
  if (harms.length === 0) return path;
  return `${path}${path.includes("?") ? "&" : "?"}confirm=${harms.map(({ id }) => id).join(",")}`;
}

/** Returns the harms of `latest` that the user has not seen. */
export function unseen(latest: Harm[], seen: Harm[]): Harm[] {
  return latest.filter(({ id }) => !seen.some((harm) => harm.id === id));
}
