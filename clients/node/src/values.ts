// What requests take and give.

import { invalid } from "./error";
import type { GetResponse, WireItem, WrittenResponse } from "./protos";

/** Bytes; a string stands for its UTF-8. */
export type Data = string | Uint8Array;

/** The last moment that a `Date` can name. */
const END_OF_TIME_MS = 8.64e15;

/** A value that was found. */
export class Item {
  constructor(
    readonly key: Buffer,
    /** Empty when only the header was asked for, and for a collection. */
    readonly value: Buffer,
    /** Changes with every write of the key. Versions compare as strings: of two, the larger is the newer. */
    readonly version: string,
    /** The length of the value in bytes. */
    readonly size: number,
    /** When the value stops being visible; never when absent. */
    readonly expiresAt: Date | undefined,
    /** As Redis names it: `string`, or a collection: `hash`, `list`, `set`, `zset` or `stream`. */
    readonly type: string = "string",
  ) {}

  /** The value as UTF-8. */
  get text(): string {
    return this.value.toString();
  }
}

/** A write that was acknowledged. */
export interface Written {
  /** The version under which it took effect; empty if a transaction had nothing to delete. */
  version: string;
  /** How many replicas had it on disk when the answer was made. */
  acked: number;
  /** Whether the key had a value before, as far as those replicas knew. */
  wasLive: boolean;
}

export function bytes(data: Data): Buffer {
  return typeof data === "string" ? Buffer.from(data) : Buffer.from(data.buffer, data.byteOffset, data.byteLength);
}

/** When a value stops being visible, as the messages say it. */
export function expiry(ttlMs: number | undefined): { ttlMs?: number } {
  if (ttlMs === undefined) return {};
  if (!(Number.isSafeInteger(ttlMs) && ttlMs > 0)) throw invalid(`ttlMs is ${ttlMs}: it is a whole number from 1`);
  return { ttlMs };
}

export function found(key: Data, answer: GetResponse): Item | undefined {
  return answer.found ? item({ ...answer, key: bytes(key) }) : undefined;
}

export function item({ key, value, version, valueLength, expiresAtMs, type }: WireItem): Item {
  return new Item(key, value, version, valueLength, expiryDate(expiresAtMs), type || "string");
}

export function expiryDate(expiresAtMs: string): Date | undefined {
  const ms = Number(expiresAtMs);
  return ms === 0 ? undefined : new Date(Math.min(ms, END_OF_TIME_MS));
}

export function written({ version, acked, wasLive }: WrittenResponse): Written {
  return { version, acked, wasLive };
}
