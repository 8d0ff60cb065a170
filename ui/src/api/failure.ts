// Failed requests, and what they mean for a change.

import { visible } from "../bytes";

/** What is wrong, as the server says it (RFC 9457), or as this page noticed it. */
export class Failure extends Error {
  constructor(
    message: string,
    readonly status: number,
    readonly code: string,
    readonly executed: string,
  ) {
    super(message);
  }

  /** The node did not answer at all. */
  get isSilence(): boolean {
    return this.status === 0;
  }
}

/** A change that this page did not send, or that found its condition false. */
export function refusal(message: string): Failure {
  return new Failure(message, -1, "ERR", "no");
}

export function asFailure(error: unknown): Failure {
  return error instanceof Failure ? error : new Failure(error instanceof Error ? error.message : String(error), -1, "ERR", "unknown");
}

export function hasStatus(error: unknown, ...statuses: number[]): boolean {
  return error instanceof Failure && statuses.includes(error.status);
}

/** A message without its outcome, which is of no interest for a read. */
export function reasonIn(message: string): string {
  return visible(message.replace(/; (nothing was executed|the outcome is unknown)$/, ""));
}

/** For a read or dry run that belongs to a change: if it fails, nothing has been changed. */
export async function harmless<T>(request: Promise<T>): Promise<T> {
  try {
    return await request;
  } catch (error) {
    const { message, status, code } = asFailure(error);
    throw new Failure(reasonIn(message), status, code, "no");
  }
}

/** The message of a failed change, which always tells its outcome. */
export function explain(error: unknown): string {
  const { message, executed, isSilence } = asFailure(error);
  const text = visible(message);
  if (executed === "no") return /nothing was \w+/i.test(text) ? text : `${text}; nothing was executed`;
  if (isSilence) return "no reply arrived, but the change may have been made; the outcome is unknown";
  return text.endsWith("outcome is unknown") ? text : `${text}; the outcome is unknown`;
}
