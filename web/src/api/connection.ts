/** The tab's one WebSocket. */

import { Store } from "../store";
import { Multiplexer } from "./multiplexer";
import { apiUrl, checkSession, session } from "./session";

/** Three missed heartbeats. */
const SILENCE_LIMIT_MS = 15_000;
const RECONNECT_DELAY_MS = 1_000;

export type ConnectionStatus = { state: "connecting" | "open" } | { state: "lost"; since: number };

export const connection = new Multiplexer();
export const connectionStatus = new Store<ConnectionStatus>({ state: "connecting" });

/** Connects whenever the user is logged in, for the lifetime of the page. */
export async function stayConnected(): Promise<never> {
  const pauseIfHidden = () => connection.setPaused(document.hidden);
  document.addEventListener("visibilitychange", pauseIfHidden);
  pauseIfHidden();

  for (;;) {
    try {
      // Browsers hide why a WebSocket was refused, so the login needs a request of its own.
      if (!(await checkSession())) await nextLogin();
      await runSocket();
    } catch (error) {
      console.warn("Could not reach the leading master", error);
    }
    if (connectionStatus.get().state !== "lost") {
      connectionStatus.set({ state: "lost", since: Date.now() / 1000 });
    }
    // The jitter keeps all tabs from reaching a new leader at the same moment.
    await new Promise((resolve) => setTimeout(resolve, RECONNECT_DELAY_MS * (0.5 + Math.random())));
  }
}

async function nextLogin() {
  connectionStatus.set({ state: "connecting" });
  const { promise, resolve } = Promise.withResolvers<void>();
  const unsubscribe = session.subscribe(() => session.get().state === "active" && resolve());
  await promise;
  unsubscribe();
}

/** Returns when the socket has closed or fallen silent, or when the login has changed. */
async function runSocket() {
  const { promise: ended, resolve: end } = Promise.withResolvers<unknown>();
  const socket = new WebSocket(location.origin.replace(/^http/, "ws") + apiUrl("socket"));
  let watchdog = setTimeout(end, SILENCE_LIMIT_MS);
  socket.onclose = end;
  socket.onopen = () => {
    connection.connect((message) => socket.send(JSON.stringify(message)));
    connectionStatus.set({ state: "open" });
  };
  socket.onmessage = ({ data }: MessageEvent<string>) => {
    clearTimeout(watchdog);
    watchdog = setTimeout(end, SILENCE_LIMIT_MS);
    connection.receive(JSON.parse(data));
  };
  // A socket keeps the permissions of the login that opened it.
  const unsubscribe = session.subscribe(() => end(undefined));
  await ended;
  unsubscribe();
  clearTimeout(watchdog);
  socket.close();
  connection.disconnect();
}
