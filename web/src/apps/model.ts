/** Messages of the app scheduler, as far as the page reads them. See `frameworks/marathon/model`. */

import { shellQuote } from "../format";
import type { FieldChange } from "./json";

/** RFC 3339 in UTC with a fixed length, so timestamps can be compared as text. */
export type Timestamp = string;

export type Kind = "app" | "job";

export interface App {
  id: string;
  version: Timestamp;
  versionInfo?: { lastConfigChangeAt: Timestamp };
  instances: number;
  cpus: number;
  mem: number;
  disk: number;
  role: string;
  user?: string;
  cmd?: string;
  args?: string[];
  constraints?: string[][];
  container?: { docker?: { image: string } };
  /** Present in a pod, whose own `cpus` and `mem` are 0. */
  containers?: { name: string; resources: Amounts; healthCheck?: object }[];
  executorResources?: Amounts;
  healthChecks?: HealthCheck[];
  /** Present if the app has persistent volumes. */
  residency?: object;
  mezzo: { routes?: { host: string }[]; job?: Job };
}

type Amounts = Record<"cpus" | "mem", number>;

export interface HealthCheck {
  protocol: string;
  path?: string;
  intervalSeconds: number;
}

export interface Job {
  completions: number;
  parallelism: number;
  retries: number;
  schedule?: { cron: string; timeZone: string; suspended: boolean };
}

export interface AppStatus {
  app: App;
  target: number;
  ready: number;
  /** Number of instances on suspect agents. An older scheduler omits this field and the next. */
  unknown?: number;
  silentAgents?: { host: string; since: Timestamp }[];
  instances: Instance[];
  deployment: Deployment | null;
  waiting: string | null;
  held: boolean;
  gaveUp: boolean;
  lastFailure: { taskId: string; host: string; message: string; time: Timestamp } | null;
  routerPort: number | null;
  lastRun: Run | null;
  nextRunAt: Timestamp | null;
}

export interface Instance {
  index: number;
  taskId: string;
  state: "starting" | "ready" | "unhealthy" | "stopping" | "unknown" | "unreachable";
  version: Timestamp;
  outdated: boolean;
  host: string;
  ports: number[];
  startedAt: Timestamp | null;
  silentSince?: Timestamp | null;
  spare?: boolean;
}

export interface PinnedInstance {
  app: string;
  index: number;
  reason: string;
}

export interface Deployment {
  id: string;
  version: Timestamp;
  state: "running" | "awaitingPromotion" | "paused" | "succeeded" | "failed";
  reason: string | null;
  rollbackId: string | null;
}

/** An entry of `/v2/deployments`. */
export interface DeploymentPlan {
  id: string;
  version: Timestamp;
  affectedApps: string[];
  affectedPods: string[];
  steps: DeploymentStep[];
  /** Counts from 1. */
  currentStep: number;
}

export interface DeploymentStep {
  actions: { action: string; app?: string; pod?: string }[];
}

export interface Run {
  number: number;
  state: "active" | "succeeded" | "failed" | "stopped";
  startedAt: Timestamp;
  endedAt: Timestamp | null;
  succeeded: number;
  failed: number;
}

export interface Apply {
  definition: unknown;
  mode: "create" | "replace" | "update";
  force?: boolean;
  dryRun?: boolean;
}

export interface AppChange {
  id: string;
  kind: "create" | "restart" | "revert" | "resize" | "scale" | "configure" | "unchanged";
  fields: FieldChange[];
}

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
export function amountOf(app: App, resource: keyof Amounts): number {
  const own = app.executorResources?.[resource] ?? 0;
  return (
    app.containers?.reduce((sum, { resources }) => sum + resources[resource], own) ?? app[resource]
  );
}

/** Returns the fields that a user chooses. */
export function definitionOf({ version, versionInfo, ...definition }: App) {
  return definition;
}

/** Returns the addresses at which the router serves an app. */
export function routesOf({ app, routerPort }: AppStatus): string[] {
  return (app.mezzo.routes ?? []).map(({ host }) => (routerPort ? `${host}:${routerPort}` : host));
}

/** Returns a phrase such as "Restart /shop/web and 2 more". */
export function describeStep({ actions: [first, ...others] }: DeploymentStep): string {
  const more = others.length > 0 ? ` and ${others.length} more` : "";
  return first
    ? `${first.action.replace(/Application|Pod/, "")} ${first.app ?? first.pod}${more}`
    : "";
}
