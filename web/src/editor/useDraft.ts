import { useState } from "react";
import { DRAFT_PREFIX, session } from "../api/session";
import { asObject } from "../apps/json";
import { parse } from "./document";

interface Draft {
  text: string;
  /** The text that the edits started from. */
  base: string;
}

/** Keeps the edits of `original` in the browser, until the user deploys, discards or logs out. */
export function useDraft(name: string, original: string) {
  const [key] = useState(() => storageKey(name));
  const [draft, setDraft] = useState(() => load(key));

  function discard() {
    setDraft(undefined);
    localStorage.removeItem(key);
  }

  function edit(text: string) {
    if (text === original) return discard();
    const edited = { text, base: draft?.base ?? original };
    setDraft(edited);
    localStorage.setItem(key, JSON.stringify(edited));
  }

  const { text, base } = draft ?? { text: original, base: original };
  return { text, isEdited: draft !== undefined, isStale: base !== original, edit, discard };
}

/** Users who share a browser have separate drafts. */
function storageKey(name: string): string {
  const login = session.get();
  return `${DRAFT_PREFIX}${name}:${login.state === "active" ? (login.principal ?? "") : ""}`;
}

function load(key: string): Draft | undefined {
  const { text, base } = asObject(parse(localStorage.getItem(key) ?? "{}").definition);
  return typeof text === "string" && typeof base === "string" ? { text, base } : undefined;
}
