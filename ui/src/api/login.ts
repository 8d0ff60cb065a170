// Logging in and out.

import { base64, ofText } from "../bytes";
import { replace, to } from "../route";
import { resetUserStores } from "../store";
import { asFailure, explain, hasStatus, reasonIn, refusal } from "./failure";
import { ask, get, send } from "./http";
import { beginSession, endByLogout, endSession, hasLoggedOut } from "./session";

export type Verb = "read" | "write" | "delete" | "scan" | "txn" | "admin" | "metrics";

export interface Grant {
  prefix: string;
  verbs: Verb[];
}

export interface Caller {
  user: string | null;
  login: "none" | "password" | "token" | "certificate";
  session: number;
  may_administer: boolean;
  may_change_users: boolean;
  may_see_metrics: boolean;
  /** Null while the node does not know the keyspaces. */
  keyspaces: Record<string, Grant[]> | null;
  channels: Grant[];
}

let lastUser: string | null | undefined;

/** The caller of the session. A user who has lost every role is logged out. */
export async function whoami(signal: AbortSignal): Promise<Caller> {
  try {
    const caller = await get<Caller>("/v1/whoami", signal);
    lastUser = caller.user;
    return caller;
  } catch (error) {
    if (hasStatus(error, 403)) endSession(`Your login has ended: ${reasonIn(asFailure(error).message)}.`);
    throw error;
  }
}

/** Begins a session if that needs no secret, and otherwise leads to the login page. */
export async function start(signal: AbortSignal): Promise<void> {
  try {
    const caller = await ask<Caller>("/v1/whoami", { credentials: {}, signal });
    // A password here is one that the browser has cached.
    if (caller.login === "none" || (caller.login === "certificate" && !hasLoggedOut())) begin(caller);
    else endSession("");
  } catch (error) {
    if (!hasStatus(error, 401, 403)) throw error;
    endSession(hasStatus(error, 403) ? reasonIn(asFailure(error).message) : "");
  }
}

/** With a password, or with a token if no user is named. */
export async function logIn(user: string, secret: string): Promise<void> {
  if (!user && !/^[!-~]+$/.test(secret)) throw refusal("this is no token, which has only visible ASCII characters; a password needs a user");
  const authorization = user ? `Basic ${base64(ofText(`${user}:${secret}`))}` : `Bearer ${secret}`;
  begin(await ask<Caller>("/v1/whoami", { credentials: { authorization } }), authorization);
}

export async function logInByCertificate(): Promise<void> {
  const caller = await ask<Caller>("/v1/whoami", { credentials: {} }).catch((error: unknown) => {
    if (!hasStatus(error, 401)) throw error;
    throw refusal(`the browser has sent no certificate that this node accepts (${reasonIn(asFailure(error).message)})`);
  });
  if (caller.login !== "certificate") throw refusal("the browser has sent no certificate");
  begin(caller);
}

function begin(caller: Caller, authorization?: string): void {
  if (caller.user !== lastUser) resetUserStores();
  lastUser = caller.user;
  beginSession({ authorization, session: caller.session });
}

/** Ends the user's sessions on all nodes, and this tab's in any case. */
export async function logOut(): Promise<void> {
  const reason = await send("POST", "/v1/logout").then(
    () => "",
    (error: unknown) => `This tab is logged out, but other tabs and nodes may stay logged in: ${explain(error)}.`,
  );
  endByLogout(reason);
  resetUserStores();
  // The address may name a key.
  replace(to(""));
}
