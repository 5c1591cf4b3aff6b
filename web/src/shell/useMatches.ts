import { useEffect, useState } from "react";
import { useCall } from "../api/hooks";
import type { SearchResult } from "../api/protocol";
import { useAppPage } from "../apps/api";
import { type AppStatus, kindOf } from "../apps/model";
import { appPath } from "../apps/paths";
import { formatConstant, shortTaskId } from "../format";
import { targetPath } from "../paths";
import { SCREENS } from "./navigation";

/** A search scans the cluster, so it waits for a pause in the typing. */
const TYPING_PAUSE_MS = 120;
const MAX_APPS = 5;

export interface Match {
  label: string;
  detail: string;
  href: string;
}

/** Finds the screens and the objects of the cluster that match a text. */
export function useMatches(text: string) {
  const [settled, setSettled] = useState(text);
  const { data, error } = useCall("search", { text: settled });
  const apps = useAppPage({ text: settled }).data?.apps.slice(0, MAX_APPS) ?? [];

  useEffect(() => {
    const timer = setTimeout(() => setSettled(text), TYPING_PAUSE_MS);
    return () => clearTimeout(timer);
  }, [text]);

  const named: Match[] = SCREENS.map(({ label, href }) => ({ label, href, detail: "Page" }));
  const matches = named.filter(({ label }) => label.toLowerCase().includes(text.toLowerCase()));
  if (settled && data) matches.push(...apps.map(appMatch), ...data.map(toMatch));
  return { matches, isComplete: settled === text && data !== undefined, error };
}

function appMatch({ app }: AppStatus): Match {
  const kind = kindOf(app);
  return { label: app.id, detail: formatConstant(kind), href: appPath(app.id, kind) };
}

function toMatch({ name, state, target }: SearchResult): Match {
  const detail = [state, target.kind].filter(Boolean).map(formatConstant).join(" · ");
  return {
    label: target.kind === "task" ? `${name} ${shortTaskId(name, target.taskId)}` : name,
    detail,
    href: targetPath(target),
  };
}
