/** The inputs of the form: the most common fields of a definition. */

import { valueAt } from "../apps/json";
import type { Kind } from "../apps/model";
import * as bind from "./bindings";

export interface Input {
  label: string;
  binding: bind.Binding;
  hint?: string;
  isMultiline?: boolean;
  isHidden?: (definition: unknown) => boolean;
}

/** `mezzo app create` sets `args`, which excludes `cmd`. */
function usesArgs(definition: unknown): boolean {
  return Array.isArray(valueAt(definition, ["args"])) && !valueAt(definition, ["cmd"]);
}

/** The containers of a pod are edited as JSON. */
function isPod(definition: unknown): boolean {
  return Array.isArray(valueAt(definition, ["containers"]));
}

export const NAME: Input = {
  label: "Name",
  binding: bind.text("id"),
  hint: "Slashes form groups: /shop/web",
};

const PROGRAM: Input[] = [
  NAME,
  {
    label: "Image",
    binding: bind.image,
    hint: "Optional, for example nginx:alpine",
    isHidden: isPod,
  },
  {
    label: "Command",
    binding: bind.text("cmd"),
    hint: "Runs in a shell. Optional with an image",
    isMultiline: true,
    isHidden: (definition) => usesArgs(definition) || isPod(definition),
  },
  {
    label: "Command",
    binding: bind.args,
    hint: "Runs without a shell. Quote arguments that contain spaces",
    isMultiline: true,
    isHidden: (definition) => !usesArgs(definition),
  },
  {
    label: "Environment",
    binding: bind.environment,
    hint: "One NAME=value per line",
    isMultiline: true,
  },
];

const RESOURCES: Input[] = [
  { label: "CPUs", binding: bind.number("cpus"), hint: "Optional", isHidden: isPod },
  { label: "Memory (MiB)", binding: bind.number("mem"), hint: "Optional", isHidden: isPod },
];

const NETWORK: Input = {
  label: "Network",
  binding: bind.network,
  hint: "cluster, bridge or host",
};

const PERMISSIONS: Input[] = [
  { label: "User", binding: bind.text("user"), hint: "Your user or the scheduler's by default" },
  { label: "Role", binding: bind.text("role"), hint: "Your role or the scheduler's by default" },
];

/** The empty form. The scheduler fills in the defaults. */
export const TEMPLATES = { app: { id: "" }, job: { id: "", mezzo: { job: {} } } };

/** Inputs by the title of their section. */
export const SECTIONS: Record<Kind, Record<string, Input[]>> = {
  app: {
    Program: PROGRAM,
    Resources: [{ label: "Instances", binding: bind.number("instances") }, ...RESOURCES],
    Network: [
      NETWORK,
      {
        label: "Container port",
        binding: bind.containerPort,
        hint: "Or add a route, and listen on $PORT0",
        isHidden: isPod,
      },
      { label: "Routes", binding: bind.routes, hint: "Such as web.localhost or https://HOST/PATH" },
      {
        label: "Health check path",
        binding: bind.healthPath,
        hint: "Such as /health",
        isHidden: isPod,
      },
    ],
    Autoscaling: [
      { label: "Minimum", binding: bind.autoscale("min"), hint: "With 0, an idle app sleeps" },
      { label: "Maximum", binding: bind.autoscale("max") },
      {
        label: "CPU target (%)",
        binding: bind.autoscale("target", "cpu"),
        hint: "Of the requested CPUs",
      },
      {
        label: "Concurrency target",
        binding: bind.autoscale("target", "concurrency"),
        hint: "Open requests per instance",
      },
    ],
    Updates: [
      {
        label: "Canaries",
        binding: bind.number("mezzo", "canary"),
        hint: "New instances that wait for promotion",
      },
      {
        label: "Healthy time (s)",
        binding: bind.number("mezzo", "minHealthyTime"),
        hint: "Before an old instance is stopped",
      },
    ],
    Permissions: PERMISSIONS,
  },
  job: {
    Program: PROGRAM,
    Resources: RESOURCES,
    Network: [NETWORK],
    Runs: [
      { label: "Tasks", binding: bind.number("mezzo", "job", "completions") },
      { label: "At a time", binding: bind.number("mezzo", "job", "parallelism") },
      { label: "Retries", binding: bind.number("mezzo", "job", "retries") },
    ],
    Schedule: [
      { label: "Cron", binding: bind.schedule, hint: "Such as 30 2 * * *. Empty to run now" },
      {
        label: "Time zone",
        binding: bind.text("mezzo", "job", "schedule", "timeZone"),
        hint: "UTC by default",
      },
    ],
    Permissions: PERMISSIONS,
  },
};
