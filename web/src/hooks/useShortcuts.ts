import { useEffectEvent, useLayoutEffect, useRef } from "react";
import { shortcutsPreference } from "../preferences";

/** First key of all two-key shortcuts. */
const PREFIX = "g";

/** Binds keys such as `"l"` or `"g t"`. They are inactive in text fields and dialogs. */
export function useShortcuts(shortcuts: Record<string, () => void>): void {
  const hasPrefix = useRef(false);

  const onKeyDown = useEffectEvent((event: KeyboardEvent) => {
    if (shortcutsPreference.get() === "off" || isReserved(event)) return;
    const run = shortcuts[hasPrefix.current ? `${PREFIX} ${event.key}` : event.key];
    hasPrefix.current = event.key === PREFIX;
    if (run) {
      event.preventDefault();
      run();
    }
  });

  // An ordinary effect would miss a key that is pressed as soon as the screen appears.
  useLayoutEffect(() => {
    document.addEventListener("keydown", onKeyDown);
    return () => document.removeEventListener("keydown", onKeyDown);
  }, []);
}

function isReserved({ target, ctrlKey, metaKey, altKey }: KeyboardEvent): boolean {
  const isTyping =
    target instanceof Element &&
    target.closest("input, textarea, select, dialog, [contenteditable]") !== null;
  return isTyping || ctrlKey || metaKey || altKey;
}
