import { Badge } from "../components/Badge";
import { type State, TONES } from "./model";

export function StateBadge({ state }: { state: State }) {
  return <Badge tone={TONES[state]}>{state.charAt(0).toUpperCase() + state.slice(1)}</Badge>;
}
