/** Connects xterm.js to a command in a task. */

import type { Terminal } from "@xterm/xterm";
import { connection } from "../api/connection";
import type { TaskRef, TerminalAction } from "../api/protocol";
import type { Tone } from "../components/Badge";
import { decodeChunk } from "../files/bytes";

/** Splits pasted text into requests that the master accepts, without splitting a character. */
const CHUNK = /.{1,4096}/gsu;

export interface Ending {
  tone: Tone;
  text: string;
}

/** Starts the command, and returns the function that kills it. */
export function runSession(
  terminal: Terminal,
  task: TaskRef,
  command: string[],
  onEnd: (ending: Ending) => void,
): () => void {
  const started = Promise.withResolvers<string>();
  // The stream reports a lost connection.
  const send = async (action: TerminalAction) =>
    connection.call("terminalInput", { id: await started.promise, ...action }).catch(() => null);
  // The master handles calls concurrently, so each input waits for the previous input.
  let previous = Promise.resolve(null);
  const enqueue = (action: TerminalAction) => (previous = previous.then(() => send(action)));

  terminal.onData((keys) => keys.match(CHUNK)?.forEach((text) => enqueue({ type: "keys", text })));
  terminal.onResize(({ rows, cols }) => enqueue({ type: "resize", rows, columns: cols }));

  const params = { ...task, command, rows: terminal.rows, columns: terminal.cols };
  return connection.openOnce("terminal", params, {
    onData(event) {
      if (event.type === "started") {
        started.resolve(event.id);
      } else if (event.type === "output") {
        const { data } = decodeChunk({ offset: 0, data: event.data });
        terminal.write(data, () => event.paused && send({ type: "resume" }));
      } else {
        const text = `The command exited with the code ${event.code}. ${event.message}`;
        onEnd({ tone: event.code === 0 ? "idle" : "warning", text });
      }
    },
    onError: ({ message }) => onEnd({ tone: "bad", text: message }),
  });
}
