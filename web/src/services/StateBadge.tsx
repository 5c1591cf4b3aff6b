import { SilentFor } from "../agents/Silence";
import { Badge } from "../components/Badge";
import { type State, TONES } from "./model";

export function StateBadge({ state, silentSince }: { state: State; silentSince?: number | null }) {
  return (
    <Badge tone={TONES[state]}>
      {state.charAt(0).toUpperCase() + state.slice(1)}
      <SilentFor since={silentSince} />
    </Badge>
  );
}
