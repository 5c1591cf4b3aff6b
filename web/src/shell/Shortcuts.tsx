import { Keyboard } from "lucide-react";
import { useState } from "react";
import { useLocation } from "wouter";
import { IconButton } from "../components/Button";
import { Dialog } from "../components/Dialog";
import { useShortcuts } from "../hooks/useShortcuts";
import { shortcutsPreference } from "../preferences";
import { useStore } from "../store";
import { SCREENS } from "./navigation";
import "./Shortcuts.css";

const HELP = [
  { keys: "/", label: "Search" },
  { keys: "j", label: "Next row" },
  { keys: "k", label: "Previous row" },
  { keys: "Enter", label: "Open the row" },
  { keys: "l", label: "Open the logs" },
  { keys: "e", label: "Open the task's terminal" },
  { keys: "?", label: "Show this help" },
  ...SCREENS,
];

/** Binds the shortcuts that work on every screen, and shows the button for their help. */
export function Shortcuts() {
  const [, navigate] = useLocation();
  const [isOpen, setOpen] = useState(false);

  useShortcuts({
    ...Object.fromEntries(SCREENS.map(({ keys, href }) => [keys, () => navigate(href)])),
    "?": () => setOpen(true),
    j: () => moveRowFocus(1),
    k: () => moveRowFocus(-1),
    l: () => {
      const logs = document.activeElement?.closest("tr")?.dataset.logs;
      if (logs) navigate(logs);
    },
  });

  return (
    <>
      <IconButton icon={Keyboard} label="Keyboard shortcuts" onClick={() => setOpen(true)} />
      {isOpen && <ShortcutHelp onClose={() => setOpen(false)} />}
    </>
  );
}

function moveRowFocus(step: 1 | -1) {
  const links = [...document.querySelectorAll<HTMLElement>(".row-link")];
  const current = links.findIndex((link) => link.closest("tr")?.contains(document.activeElement));
  const next = links[current + step];
  next?.focus({ preventScroll: true });
  next?.scrollIntoView({ block: "nearest" });
}

function ShortcutHelp({ onClose }: { onClose: () => void }) {
  const isEnabled = useStore(shortcutsPreference) === "on";
  return (
    <Dialog title="Keyboard shortcuts" onClose={onClose}>
      <ul className="shortcuts">
        {HELP.map(({ keys, label }) => (
          <li key={keys}>
            <span>{label}</span>
            {keys.split(" ").map((key) => (
              <kbd key={key}>{key}</kbd>
            ))}
          </li>
        ))}
      </ul>
      <label className="row">
        <input
          type="checkbox"
          checked={isEnabled}
          onChange={() => shortcutsPreference.set(isEnabled ? "off" : "on")}
        />
        Enable keyboard shortcuts
      </label>
    </Dialog>
  );
}
