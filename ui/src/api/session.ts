// The credentials of this tab.

import { Store } from "../store";

export interface Credentials {
  /** Absent if the browser identifies the user, or authentication is off. */
  authorization?: string | undefined;
  /** The server refuses this number once the user has logged out anywhere. */
  session?: number;
}

export type Session = { state: "starting" } | { state: "in"; credentials: Credentials } | { state: "out"; reason: string };

const KEY = "kvorum-session";
const LOGGED_OUT = "kvorum-logged-out";

function restored(): Session {
  const stored = sessionStorage.getItem(KEY);
  return stored ? { state: "in", credentials: JSON.parse(stored) as Credentials } : { state: "starting" };
}

export const session = new Store(restored());

export function beginSession(credentials: Credentials): void {
  localStorage.removeItem(LOGGED_OUT);
  sessionStorage.setItem(KEY, JSON.stringify(credentials));
  session.set({ state: "in", credentials });
}

/** After a logout, a certificate must not log in a reloaded or new tab unasked. */
export function hasLoggedOut(): boolean {
  return localStorage.getItem(LOGGED_OUT) !== null;
}

export function endByLogout(reason: string): void {
  localStorage.setItem(LOGGED_OUT, "yes");
  endSession(reason);
}

/** Forgets the credentials, and leads to the login page, which shows the reason. */
export function endSession(reason: string): void {
  sessionStorage.removeItem(KEY);
  session.set({ state: "out", reason });
}
