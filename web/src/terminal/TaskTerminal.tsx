import { FitAddon } from "@xterm/addon-fit";
import { Terminal } from "@xterm/xterm";
import { ExternalLink, Play } from "lucide-react";
import { useEffect, useRef, useState } from "react";
import type { TaskRef } from "../api/protocol";
import { Button } from "../components/Button";
import { Notice } from "../components/Notice";
import { type Ending, runSession } from "./session";
import "@xterm/xterm/css/xterm.css";
import "./terminal.css";

const SHELL = ["sh", "-c", "command -v bash > /dev/null && exec bash; exec sh"];

/** Nothing runs until the user asks for it, because any site can link to this screen. */
export default function TaskTerminal({ frameworkId, taskId }: TaskRef) {
  const screen = useRef<HTMLDivElement>(null);
  const [line, setLine] = useState("");
  const [command, setCommand] = useState<string[]>();
  const [ending, setEnding] = useState<Ending>();

  useEffect(() => {
    if (!command || !screen.current) return;
    const [terminal, close] = openTerminal(screen.current);
    const kill = runSession(terminal, { frameworkId, taskId }, command, setEnding);
    return () => {
      kill();
      close();
    };
  }, [command]);

  function start() {
    setEnding(undefined);
    setCommand(commandOf(line));
  }

  return (
    <>
      <form
        className="terminal-actions"
        onSubmit={(event) => {
          event.preventDefault();
          start();
        }}
      >
        <input
          aria-label="Program"
          placeholder="bash or sh"
          autoFocus
          value={line}
          onChange={({ target }) => setLine(target.value)}
        />
        <Button type="submit" variant="primary" icon={Play}>
          {command ? "Restart" : "Start"}
        </Button>
        <Button icon={ExternalLink} onClick={() => open(location.href, "_blank", "popup")}>
          New window
        </Button>
        <span className="muted">
          Shift+Tab leaves the terminal. Leaving this screen ends the command.
        </span>
      </form>
      {ending && <Notice tone={ending.tone}>{ending.text}</Notice>}
      <div className="terminal-screen" ref={screen} role="group" aria-label="Terminal" />
    </>
  );
}

/** Only a line with shell syntax runs in a shell, because the image may have no shell. */
function commandOf(line: string): string[] {
  if (/[^\w\s./:,=-]/.test(line)) return ["sh", "-c", line];
  return [...(line.match(/\S+/g) ?? SHELL)];
}

/** Fills `parent` with a terminal. Also returns the function that removes the terminal. */
function openTerminal(parent: HTMLElement): [Terminal, () => void] {
  const { fontFamily, backgroundColor, color } = getComputedStyle(parent);
  const terminal = new Terminal({
    fontFamily,
    fontSize: 13,
    theme: { background: backgroundColor, foreground: color },
    // The task chooses the targets of links.
    linkHandler: { activate() {} },
  });
  const fit = new FitAddon();
  terminal.loadAddon(fit);
  terminal.attachCustomKeyEventHandler(({ key, shiftKey }) => !(shiftKey && key === "Tab"));
  terminal.open(parent);
  terminal.focus();
  fit.fit();
  const observer = new ResizeObserver(() => fit.fit());
  observer.observe(parent);
  const close = () => {
    observer.disconnect();
    terminal.dispose();
  };
  return [terminal, close];
}
