import { Notice } from "../components/Notice";
import { capitalize } from "../format";
import type { AppStatus, Stay } from "./model";

export function AppWarnings({ status }: { status: AppStatus }) {
  const { stayed, imageWarning, routeWarning } = status;
  return (
    <>
      {stayed && <StayNotice stay={stayed} />}
      {imageWarning && <Notice tone="warning">{capitalize(imageWarning)}</Notice>}
      {routeWarning && <Notice tone="warning">{capitalize(routeWarning)}</Notice>}
    </>
  );
}

export function StayNotice({ stay }: { stay: Stay }) {
  return <Notice tone={stay.needsAttention ? "warning" : "idle"}>{stay.summary}</Notice>;
}
