// Deletes many keys, and accounts for each of them.

import { keyspacePath } from "../../api/cluster";
import { Failure, asFailure } from "../../api/failure";
import { send } from "../../api/http";
import { base64 } from "../../bytes";
import { many } from "../../format";
import { deleteAnyway } from "./writes";

const BATCH = 500;

export interface Tally {
  deleted: number;
  /** They had no value any more. */
  absent: number;
  unknown: number;
  /** The first failure. No batch is sent after it. */
  failure?: Failure;
}

interface Result {
  was_live?: boolean;
  error?: { detail: string; status: number; code: string; executed: string };
}

async function deleteBatch(keyspace: string, names: Uint8Array[]): Promise<Result[]> {
  // A batch does not take the empty key, which Redis clients can write.
  if (names[0]?.length === 0) return [{ was_live: await deleteAnyway({ keyspace, name: names[0] }) }];
  const operations = names.map((name) => ({ op: "delete", key_base64: base64(name) }));
  const request = { headers: { "X-Kvorum-Timeout-Ms": "10000" }, timeoutMs: 20_000 };
  return (await send<{ results: Result[] }>("POST", `${keyspacePath(keyspace)}/batch`, { operations }, request)).results;
}

/** Yields the tally after each batch. */
export async function* deleteKeys(keyspace: string, names: Uint8Array[]): AsyncGenerator<Tally> {
  const tally: Tally = { deleted: 0, absent: 0, unknown: 0 };
  const fail = (failure: Failure, keys: number) => {
    tally.failure ??= failure;
    if (failure.executed !== "no") tally.unknown += keys;
  };
  const left = names.toSorted((a, b) => a.length - b.length);
  while (left.length > 0 && !tally.failure) {
    const batch = left.splice(0, left[0]?.length === 0 ? 1 : BATCH);
    try {
      for (const { error, was_live } of await deleteBatch(keyspace, batch)) {
        if (error) fail(new Failure(error.detail, error.status, error.code, error.executed), 1);
        else tally[was_live ? "deleted" : "absent"] += 1;
      }
    } catch (error) {
      fail(asFailure(error), batch.length);
    }
    yield { ...tally };
  }
}

export function describe({ deleted, absent, unknown }: Tally, total: number): string {
  const kept = total - deleted - absent - unknown;
  return [
    deleted > 0 ? `Deleted ${many(deleted, "key")}.` : unknown === 0 && "Nothing was deleted.",
    absent > 0 && `${many(absent, "key")} no longer existed.`,
    unknown > 0 && `For ${many(unknown, "key")} the outcome is unknown.`,
    kept > 0 && `${many(kept, "key was", "keys were")} not deleted.`,
  ].filter(Boolean).join(" ");
}
