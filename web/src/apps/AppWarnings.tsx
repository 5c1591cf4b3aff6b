import { Notice } from "../components/Notice";
import { capitalize } from "../format";
import type { AppStatus, Stay } from "./model";

export function AppWarnings({ status: { stayed, imageWarning } }: { status: AppStatus }) {
  return (
    <>
      {stayed && <StayNotice stay={stayed} />}
      {imageWarning && <Notice tone="warning">{capitalize(imageWarning)}</Notice>}
    </>
  );
}

export function StayNotice({ stay }: { stay: Stay }) {
  return <Notice tone={stay.needsAttention ? "warning" : "idle"}>{stay.summary}</Notice>;
}
