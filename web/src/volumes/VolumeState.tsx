import { Badge } from "../components/Badge";

export function VolumeState({ isInUse }: { isInUse?: boolean }) {
  return isInUse ? <Badge tone="good">In use</Badge> : <Badge tone="idle">Unused</Badge>;
}
