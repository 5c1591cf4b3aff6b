import { useState } from "react";
import type { Remote } from "../api/hooks";
import { useScheduler } from "../apps/api";
import { journalPath, type JournalQuery, type Page } from "./model";

/**
 * Follows the app scheduler's journal. Without that scheduler, a service's entries come from the
 * service scheduler, which lacks the findings of the cluster's checks, such as a full volume.
 */
export function useJournal(query: JournalQuery): Remote<Page> {
  const [api, setApi] = useState<string>();
  const remote = useScheduler<Page>(journalPath(query, api));
  if (query.service && !api && remote.error?.code === "noScheduler") setApi("/v1");
  return remote;
}
