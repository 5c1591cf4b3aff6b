import type { FrameworkRow } from "../api/protocol";
import { Badge, type Tone } from "../components/Badge";
import { formatConstant } from "../format";

export const TONES: Record<FrameworkRow["state"], Tone> = {
  active: "good",
  inactive: "idle",
  disconnected: "warning",
  recovered: "warning",
  completed: "idle",
};

export function FrameworkState({ state }: Pick<FrameworkRow, "state">) {
  return <Badge tone={TONES[state]}>{formatConstant(state)}</Badge>;
}
