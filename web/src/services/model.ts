/** The responses of the service scheduler; see `frameworks/services/core/src/api.rs`. */

import type { Tone } from "../components/Badge";

/** The states of services, nodes, plans and steps. */
export const TONES = {
  ready: "good",
  complete: "good",
  busy: "busy",
  running: "busy",
  starting: "busy",
  stopping: "busy",
  degraded: "warning",
  unready: "warning",
  unknown: "warning",
  unreachable: "warning",
  maintenance: "warning",
  waiting: "warning",
  paused: "warning",
  failed: "bad",
  lost: "bad",
  pending: "idle",
  stopped: "idle",
  cancelled: "idle",
  deleted: "idle",
} satisfies Record<string, Tone>;

export type State = keyof typeof TONES;

export interface Service {
  name: string;
  package: string;
  version: string;
  state: State;
  reasons: string[];
  parameters: Record<string, string | number | boolean>;
  nodes: ServiceNode[];
  plans: Plan[];
}

export interface ServiceNode {
  name: string;
  state: State;
  leader: boolean;
  task: string | null;
  agent: string | null;
  /** An older scheduler omits this field and the next. */
  agent_id?: string | null;
  silent_since?: number | null;
  ports: Record<string, number>;
}

export interface Plan {
  id: number;
  name: string;
  state: State;
  phases: { name: string; steps: { node: string; state: State }[] }[];
}

export function hasEnded({ state }: Plan): boolean {
  return state === "complete" || state === "cancelled";
}
