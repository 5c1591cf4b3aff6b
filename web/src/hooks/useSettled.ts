import { useEffect, useState } from "react";

const PAUSE_MS = 300;

/** Follows a text after the user has stopped typing, so that a key costs no request. */
export function useSettled(text: string): string {
  const [settled, setSettled] = useState(text);
  useEffect(() => {
    const timer = setTimeout(() => setSettled(text), PAUSE_MS);
    return () => clearTimeout(timer);
  }, [text]);
  return text && settled;
}
