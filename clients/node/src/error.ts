// What can go wrong, and whether it may have happened.

import { type ServiceError, status } from "@grpc/grpc-js";

/** Whether a request that failed may have taken effect. */
export type Executed = "no" | "unknown";

/** What a request does: decides what a lost connection means. */
export type Effect = "reads" | "writes";

/** Codes of failures that may pass, or that another node may not have. */
const PASSING = new Set([
  "UNREACHABLE",
  "UNAVAILABLE",
  "NOTSERVING",
  "NOTLEADER",
  "OVERLOAD",
  "COORDINATORLOST",
  "TIMEOUT",
]);

/** Why a request failed. */
export class KvorumError extends Error {
  override readonly name = "KvorumError";

  constructor(
    /** The stable code, the same in every protocol, such as `TIMEOUT`; `UNREACHABLE` if no node answers. */
    readonly code: string,
    /**
     * `no`: nothing was executed and nothing will be. `unknown`: it may have happened, or may yet; read before
     * you decide.
     */
    readonly executed: Executed,
    message: string,
  ) {
    super(message);
  }
}

/** The request itself is wrong. */
export function invalid(message: string): KvorumError {
  return new KvorumError("INVALID", "no", message);
}

/** No connection, or nothing behind it that is kvorum. */
export function unreachable(message: string): KvorumError {
  return new KvorumError("UNREACHABLE", "no", message);
}

/** A failure that kvorum has named. What only reads has certainly changed nothing. */
export function named(code: string, executed: string, message: string, effect: Effect): KvorumError {
  return new KvorumError(code, executed === "no" || effect === "reads" ? "no" : "unknown", message);
}

/** Whether a failure with this code may pass, or another node may not have it. */
export function isTransient(code: string): boolean {
  return PASSING.has(code);
}

/**
 * Whether another node, or the same one a little later, may do better. An unknown outcome is worth it only for
 * what has a name, and so is not done twice.
 */
export function isWorthRepeating(error: KvorumError, hasName: boolean): boolean {
  return isTransient(error.code) && (error.executed === "no" || hasName);
}

/** The error that a call at a node ended with, and whether the node is at fault. */
export function fromStatus(failure: ServiceError, effect: Effect): { error: KvorumError; blamed: boolean } {
  const entry = (name: string) => failure.metadata?.get(name)[0]?.toString() ?? "";
  const code = entry("kvorum-code");
  if (code) {
    const error = named(code, entry("kvorum-executed"), failure.details, effect);
    return { error, blamed: code === "NOTSERVING" || code === "UNREACHABLE" };
  }
  return { error: unnamed(failure, effect), blamed: true };
}

/** What gRPC says of a failure. */
export function detailsOf(failure: ServiceError): string {
  return failure.details;
}

/** Not an answer of kvorum: the connection failed, or something stands in between. */
function unnamed({ code, details }: ServiceError, effect: Effect): KvorumError {
  switch (code) {
    case status.INVALID_ARGUMENT:
    case status.FAILED_PRECONDITION:
    case status.UNAUTHENTICATED:
    case status.PERMISSION_DENIED:
      return invalid(details);
    case status.UNIMPLEMENTED:
      return unreachable("this is not the gRPC port of a kvorum node, or it is too old");
    case status.DEADLINE_EXCEEDED:
    case status.CANCELLED:
      return effect === "reads"
        ? new KvorumError("TIMEOUT", "no", "no answer in time")
        : new KvorumError("TIMEOUT", "unknown", "no answer in time; the outcome is unknown");
    default:
      return effect === "reads"
        ? unreachable(details)
        : new KvorumError(
            "COORDINATORLOST",
            "unknown",
            `the connection was lost; the outcome is unknown (${details})`,
          );
  }
}
