// Every request of the UI goes through here: one place for credentials, errors and time-outs.

import { ofText } from "../bytes";
import { forThisUser } from "../store";
import { Failure, reasonIn, refusal } from "./failure";
import { type Credentials, endByLogout, endSession, session } from "./session";

const TIMEOUT_MS = 10_000;
/** The timeout for values, which may be long. */
export const VALUE_TIMEOUT_MS = 60_000;

export type Method = "GET" | "PUT" | "POST" | "PATCH" | "DELETE";

export interface Request {
  method?: Method;
  headers?: Record<string, string>;
  body?: Uint8Array;
  signal?: AbortSignal | undefined;
  timeoutMs?: number;
  /** Those of a login attempt, in place of the session's. */
  credentials?: Credentials;
}

/** Asks the node that served this page. Paths are relative to `/ui/`, so that a proxy may add a prefix. */
export async function open(path: string, { method = "GET", body, signal, ...request }: Request): Promise<Response> {
  const current = session.value;
  const credentials = request.credentials ?? (current.state === "in" ? current.credentials : undefined);
  // Repeating refused credentials would get the address throttled.
  if (!credentials) throw refusal("the login has ended");
  const headers = new Headers(request.headers);
  if (credentials.authorization) headers.set("Authorization", credentials.authorization);
  if (credentials.session !== undefined) headers.set("Kvorum-Session", String(credentials.session));
  // The browser would ask for a password before this page can.
  headers.set("X-Requested-With", "XMLHttpRequest");
  const response = await fetch(`..${path}`, { method, headers, body: (body ?? null) as BodyInit | null, signal: signal ?? null, cache: "no-store" });
  if (response.ok) return response;
  const failure = failureOf(response.status, await response.text());
  if (failure.status === 401 && !request.credentials && session.value === current) end(failure, credentials);
  throw failure;
}

function end({ code, message }: Failure, { authorization }: Credentials): void {
  const reason = `Your login has ended: ${reasonIn(message)}.`;
  if (code === "LOGGEDOUT") endByLogout(reason);
  else endSession(authorization?.startsWith("Basic") ? `${reason} The password may have been changed, or the user disabled or removed.` : reason);
}

/** Reads a problem document. */
export function failureOf(status: number, text: string): Failure {
  let problem: Record<string, string | undefined> = {};
  try {
    problem = { ...JSON.parse(text) };
  } catch {
    // A proxy answers with a page of its own.
  }
  return new Failure(problem.detail ?? `the node answered ${status}`, status, problem.code ?? "", problem.executed ?? "unknown");
}

export function askText(path: string, request: Request = {}): Promise<string> {
  return forThisUser(fetchText(path, request));
}

async function fetchText(path: string, request: Request): Promise<string> {
  const timeout = AbortSignal.timeout(request.timeoutMs ?? TIMEOUT_MS);
  try {
    const response = await open(path, { ...request, signal: request.signal ? AbortSignal.any([request.signal, timeout]) : timeout });
    return await response.text();
  } catch (error) {
    if (error instanceof Failure || request.signal?.aborted) throw error;
    throw new Failure("the node does not answer", 0, "SILENCE", "unknown");
  }
}

export async function ask<T>(path: string, request: Request = {}): Promise<T> {
  return JSON.parse((await askText(path, request)) || "null") as T;
}

export function get<T>(path: string, signal?: AbortSignal): Promise<T> {
  return ask<T>(path, { signal });
}

/** Reads a value or a page of elements. Returns null if the key still has the `known` version. */
export async function getIfChanged<T>(path: string, known?: string, signal?: AbortSignal): Promise<T | null> {
  const headers: Record<string, string> = known ? { "If-None-Match": `"${known}"` } : {};
  try {
    return await ask<T>(path, { headers, signal, timeoutMs: VALUE_TIMEOUT_MS });
  } catch (error) {
    if (error instanceof Failure && error.status === 304) return null;
    throw error;
  }
}

/** Sends a change as JSON. */
export function send<T>(method: Method, path: string, body?: unknown, request: Request = {}): Promise<T> {
  if (body === undefined) return ask<T>(path, { ...request, method });
  const headers = { ...request.headers, "Content-Type": "application/json" };
  return ask<T>(path, { ...request, method, headers, body: ofText(JSON.stringify(body)) });
}
