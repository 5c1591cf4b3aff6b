import "./styles/tokens.css";
import "./styles/base.css";
import { StrictMode } from "react";
import { createRoot } from "react-dom/client";
import { stayConnected } from "./api/connection";
import { logInWithTicket, session } from "./api/session";
import { errorMessage } from "./format";
import { App } from "./shell/App";

/** Logs in with the link that `mezzo ui` prints, and removes its ticket from the address bar. */
async function redeemTicket() {
  const ticket = new URLSearchParams(location.hash.slice(1)).get("ticket");
  if (!ticket) return;
  history.replaceState(null, "", location.pathname + location.search);
  try {
    await logInWithTicket(ticket);
  } catch (error) {
    if (session.get().state !== "active") {
      session.set({ state: "missing", reason: errorMessage(error) });
    }
  }
}

// Pasting the link into an open tab does not load the page again.
addEventListener("hashchange", redeemTicket);
void redeemTicket().then(stayConnected);

createRoot(document.getElementById("root")!).render(
  <StrictMode>
    <App />
  </StrictMode>,
);
