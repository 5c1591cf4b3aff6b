/**
 * The user's login. A session consists of a cookie and a key. Browsers send cookies to all ports of
 * a host, and therefore to its tasks, but the key in `localStorage` stays with this origin.
 */

import { Store } from "../store";
import type { CurrentSession, NewSession } from "./protocol";

/** Start of the names of the editor's items in `localStorage`. */
export const DRAFT_PREFIX = "mezzo.draft:";
const KEY_ITEM = "mezzo.sessionKey";
const TIMEOUT_MS = 10_000;

export type Session =
  | { state: "unknown" }
  /** `principal` is null in an open cluster. */
  | { state: "active"; principal: string | null }
  | { state: "missing"; reason?: string };

export const session = new Store<Session>({ state: "unknown" });

/** True if `mezzo ui` serves the page. Only its link logs in then, and the page's host is no master. */
export const isProxied = new Store<boolean>(false);

/** Returns the command that adds an agent to this cluster. */
export function agentCommand(): string {
  return `mezzo agent --master ${isProxied.get() ? "HOST:PORT" : location.host}`;
}

/** Returns the URL of an endpoint below `/ui/api/`, with the session's key. */
export function apiUrl(path: string, parameters: Record<string, string> = {}): string {
  const key = localStorage.getItem(KEY_ITEM);
  return `/ui/api/${path}?${new URLSearchParams(key ? { ...parameters, key } : parameters)}`;
}

/** Updates `session`, and returns true if it is active. Throws if no master answers. */
export async function checkSession(): Promise<boolean> {
  const url = apiUrl("session");
  const response = await request(url, { method: "GET" });
  // If the user has logged in or out meanwhile, the response describes the previous session.
  if (url !== apiUrl("session")) return checkSession();
  if (response.ok) {
    const { principal }: CurrentSession = await response.json();
    session.set({ state: "active", principal });
  } else if (localStorage.getItem(KEY_ITEM)) {
    endSession("Your login has expired. Log in again to continue where you left off.");
  } else if (session.get().state !== "missing") {
    endSession();
  }
  return response.ok;
}

export async function logInWithSecret(principal: string, secret: string): Promise<void> {
  const bytes = new TextEncoder().encode(`${principal}:${secret}`);
  const Authorization = `Basic ${btoa(String.fromCodePoint(...bytes))}`;
  await logIn({}, { Authorization }, "The principal or the secret is wrong.");
}

export async function logInWithToken(token: string): Promise<void> {
  await logIn({}, { Authorization: `Bearer ${token}` }, "The token is invalid or has expired.");
}

export async function logInWithTicket(ticket: string): Promise<void> {
  await logIn({ ticket }, {}, "This link has expired or was already used.");
}

export async function logOut(): Promise<void> {
  const url = apiUrl("session");
  // Drafts can contain secrets. They survive an expired login, so that no edits are lost.
  for (const item of Object.keys(localStorage)) {
    if (item.startsWith(DRAFT_PREFIX)) localStorage.removeItem(item);
  }
  endSession();
  await request(url, { method: "DELETE" });
}

async function logIn(parameters: Record<string, string>, headers: HeadersInit, refusal: string) {
  const response = await request(apiUrl("session", parameters), { method: "POST", headers });
  if (!response.ok) throw new Error(refusal);
  const { principal, key }: NewSession | (CurrentSession & { key?: never }) = await response.json();
  if (key) localStorage.setItem(KEY_ITEM, key);
  session.set({ state: "active", principal });
}

function endSession(reason?: string) {
  localStorage.removeItem(KEY_ITEM);
  session.set({ state: "missing", reason });
}

/** Throws for every failure except 401. */
async function request(url: string, options: RequestInit): Promise<Response> {
  const response = await fetch(url, { ...options, signal: AbortSignal.timeout(TIMEOUT_MS) });
  isProxied.set(response.headers.get("Via") === "1.1 mezzo-ui");
  if (response.ok || response.status === 401) return response;
  throw new Error(`The master answered with status ${response.status}: ${await response.text()}`);
}
