/** Messages of the app scheduler. `frameworks/apps/model` documents their fields. */

import { shellQuote } from "../format";
import type { App, DeploymentAction, DeploymentStep } from "../generated/apps";

export type * from "../generated/apps";

export type Kind = "app" | "job";

export function kindOf(app: App): Kind {
  return app.mezzo.job ? "job" : "app";
}

export function commandOf(app: App): string | undefined {
  return app.cmd ?? app.args?.map(shellQuote).join(" ");
}

export function containersOf(app: App): string | undefined {
  return app.containers?.map(({ name }) => name).join(", ");
}

/** Returns the amount of a resource that one instance needs. */
export function amountOf(app: App, resource: "cpus" | "mem"): number {
  const own = app.executorResources?.[resource] ?? 0;
  return (
    app.containers?.reduce((sum, { resources }) => sum + resources[resource], own) ?? app[resource]
  );
}

/** Returns the fields that a user chooses. */
export function definitionOf(app: App) {
  const { version, versionInfo, secretVersions, imageDigests, defaulted, ...definition } = app;
  return definition;
}

/** Returns the id of the app or pod that an action changes. */
export function subjectOf(action: DeploymentAction): string {
  return "app" in action ? action.app : action.pod;
}

/** Returns a phrase such as "Restart /shop/web and 2 more". */
export function describeStep({ actions: [first, ...others] }: DeploymentStep): string {
  if (!first) return "";
  const more = others.length > 0 ? ` and ${others.length} more` : "";
  return `${first.action.replace(/Application|Pod/, "")} ${subjectOf(first)}${more}`;
}
