// The queries about one key share a prefix, so that a write can wait until they show its result.

import type { KeyRef } from "../../api/keys";
import { inPath } from "../../bytes";
import { refresh } from "../../query";

export const POLL_MS = 3000;

export function queryKey({ keyspace, name }: KeyRef, ...rest: unknown[]): unknown[] {
  return ["key", keyspace, inPath(name), ...rest];
}

/** Without the wait, the next edit could begin with the value that this one replaced. */
export async function refreshKey(key: KeyRef): Promise<void> {
  await Promise.all([refresh(queryKey(key, "value")), refresh(queryKey(key, "elements"))]);
}
