/** The responses of the service scheduler; see `frameworks/services/core/src/api.rs`. */

import type { Tone } from "../components/Badge";
import type {
  NodeState,
  PlanState,
  PlanStatus,
  ServiceState,
  StepState,
} from "../generated/services";

export type * from "../generated/services";

export type State = ServiceState | NodeState | PlanState | StepState;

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
} satisfies Record<State, Tone>;

export function hasEnded({ state }: PlanStatus): boolean {
  return state === "complete" || state === "cancelled";
}
