// What a watch gives.

import { KvorumError } from "./error";
import type { WatchResponse, WireEvent } from "./protos";
import { expiryDate } from "./values";

/** One response of a watch. */
export interface Changes {
  /** Whole transactions, in commit order per partition. Empty if only the cursor has advanced. */
  events: WatchEvent[];
  /** Resumes a watch after these events. Absent until the initial state is complete. */
  cursor: string | undefined;
}

/** A change that a watch has seen. */
export type WatchEvent =
  | {
      kind: "put";
      key: Buffer;
      version: string;
      /** Absent if the key holds a collection, or only headers are watched. */
      value: Buffer | undefined;
      /** As in `Item`. */
      type: string;
      expiresAt: Date | undefined;
    }
  | { kind: "delete" | "expire"; key: Buffer; version: string }
  /** All keys in these hash slots, inclusive, were deleted. */
  | { kind: "flush"; version: string; firstSlot: number; lastSlot: number };

/** The numbers of `Event.Kind` in kv.proto. */
const [PUT, DELETE, EXPIRE, FLUSH] = [1, 2, 3, 4];

export function changes({ events, cursor }: WatchResponse): Changes {
  return { events: events.map(event), cursor: cursor || undefined };
}

function event({ kind, key, version, value, type, expiresAtMs, firstSlot, lastSlot }: WireEvent): WatchEvent {
  switch (kind) {
    case PUT:
      return { kind: "put", key, version, value, type: type || "string", expiresAt: expiryDate(expiresAtMs) };
    case DELETE:
      return { kind: "delete", key, version };
    case EXPIRE:
      return { kind: "expire", key, version };
    case FLUSH:
      return { kind: "flush", version, firstSlot, lastSlot };
    default:
      throw new KvorumError("UNIMPLEMENTED", "no", `this client is too old for events of kind ${kind}`);
  }
}
