// Keys and their values: types, paths and reads.

import { ofJson } from "../bytes";
import { keyspacePath } from "./cluster";
import { Failure } from "./failure";
import { getIfChanged } from "./http";
import { type Parameters, pathWith } from "./path";

/** What is downloaded of a string. A longer one cannot be edited. */
export const MOST_LOADED = 16 * 1024 * 1024;

export interface KeyRef {
  keyspace: string;
  name: Uint8Array;
}

/** Bytes in JSON: text where they are text, else base64. */
export interface KeyText {
  key?: string;
  key_base64?: string;
}

export type CollectionType = "hash" | "list" | "set" | "zset" | "stream";

export type ValueType = "string" | CollectionType;

/** Which fields it has depends on the type of its collection. */
export interface Element {
  field?: string;
  field_base64?: string;
  /** The whole length of a field that is cut. */
  field_length?: number;
  value?: string;
  value_base64?: string;
  /** The whole length of a value that is cut. */
  value_length?: number;
  index?: number;
  score?: string;
  id?: string;
  fields?: Element[];
}

/** A page of a collection. */
export interface Collection {
  type: CollectionType;
  version: string;
  expires_at_ms?: number;
  size: number;
  elements: Element[];
  cursor: string | null;
}

export interface Item extends KeyText {
  type: ValueType;
  value?: string;
  value_base64?: string;
  version: string;
  value_length: number;
  expires_at_ms?: number;
}

export interface Page {
  keys: Item[];
  cursor: string | null;
}

export interface Replica {
  node: number;
  found?: boolean;
  type?: ValueType;
  version?: string | null;
  value_length?: number;
  error?: string;
}

export interface StringValue {
  type: "string";
  bytes: Uint8Array;
  /** The whole length, of which `bytes` may be only the beginning. */
  length: number;
  version: string;
  expires_at_ms?: number | undefined;
}

export type Stored = StringValue | Collection;

export function keyPath({ keyspace, name }: KeyRef, query: Parameters = {}, route = "keys/{key}"): string {
  return pathWith(`${keyspacePath(keyspace)}/${route}`, { key: name }, query);
}

export function collectionPath(key: KeyRef, query: Parameters): string {
  return keyPath(key, query, "collections/{key}");
}

export function nameOf(item: KeyText): Uint8Array {
  return ofJson(item.key, item.key_base64);
}

/** A string, or a collection without its elements; null if there is no value. What is `known` is not downloaded again. */
export async function readKey(key: KeyRef, signal?: AbortSignal, known?: Stored | null): Promise<Stored | null> {
  try {
    const item = await getIfChanged<Item>(keyPath(key, { max_bytes: MOST_LOADED }), known?.version, signal).catch((error: unknown) => {
      if (!(error instanceof Failure && error.code === "WRONGTYPE")) throw error;
      return getIfChanged<Collection>(collectionPath(key, { limit: 1, max_bytes: 0 }), undefined, signal);
    });
    if (!item) return known ?? null;
    if ("elements" in item) return item;
    const { version, expires_at_ms, value_length: length } = item;
    return { type: "string", bytes: ofJson(item.value, item.value_base64), length, version, expires_at_ms };
  } catch (error) {
    if (error instanceof Failure && error.code === "NOTFOUND") return null;
    throw error;
  }
}
