import { useState } from "react";
import { DRAFT_PREFIX, session } from "../api/session";
import { asObject, withEdits } from "../apps/json";
import { parse, print } from "./document";

interface Draft {
  text: string;
  /** The text that the edits started from. */
  base: string;
}

/** Keeps the edits of `original` in the browser, until the user deploys, discards or logs out. */
export function useDraft(name: string, original: string) {
  const [key] = useState(() => storageKey(name));
  const [stored, setDraft] = useState(() => load(key));
  const draft = stored && rebase(stored, original);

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
  return {
    text,
    original,
    isEdited: draft !== undefined,
    isStale: base !== original,
    edit,
    discard,
  };
}

/** Moves the user's edits onto the current definition, once they are valid JSON. */
function rebase(draft: Draft, base: string): Draft {
  if (draft.base === base) return draft;
  const [old, edited, current] = [draft.base, draft.text, base].map(
    (text) => parse(text).definition,
  );
  return edited === undefined ? draft : { text: print(withEdits(current, old, edited)), base };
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
