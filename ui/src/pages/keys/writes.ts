// Writes of whole keys, each conditional on what the user saw.

import { type Keyspace, keyspacePath } from "../../api/cluster";
import { harmless, hasStatus } from "../../api/failure";
import { type Request, VALUE_TIMEOUT_MS, ask, send } from "../../api/http";
import { type KeyRef, type Stored, keyPath, readKey } from "../../api/keys";
import type { Parameters } from "../../api/path";
import { command, plain } from "../../api/redis";
import { base64 } from "../../bytes";

/** Nothing was written, because the key is not as the user saw it. */
export interface Conflict {
  present: Stored | null;
}

type Mode = Keyspace["mode"];

async function conflictOf(key: KeyRef): Promise<Conflict> {
  return { present: await harmless(readKey(key)) };
}

async function writeIf(key: KeyRef, mode: Mode, seen: Stored | null, query: Parameters, request: Request): Promise<Conflict | null> {
  const headers = { ...request.headers };
  if (mode === "eventual") {
    // An eventual keyspace takes no condition: all that can be done is to look just before.
    const found = await conflictOf(key);
    if (found.present?.version !== seen?.version) return found;
  } else if (seen) {
    headers["If-Match"] = `"${seen.version}"`;
  } else {
    headers["If-None-Match"] = "*";
  }
  try {
    await ask(keyPath(key, query), { ...request, headers });
    return null;
  } catch (error) {
    if (hasStatus(error, 412)) return conflictOf(key);
    throw error;
  }
}

/** A TTL in milliseconds, no expiry, or the expiry that was seen. */
export type Expiry = number | "never" | "unchanged";

export function putString(key: KeyRef, mode: Mode, seen: Stored | null, body: Uint8Array, expiry: Expiry): Promise<Conflict | null> {
  const query = expiry === "unchanged" ? { expires_at_ms: seen?.expires_at_ms } : { ttl_ms: expiry === "never" ? undefined : expiry };
  return writeIf(key, mode, seen, query, { method: "PUT", headers: { "Content-Type": "application/octet-stream" }, body, timeoutMs: VALUE_TIMEOUT_MS });
}

export function deleteIfUnchanged(key: KeyRef, mode: Mode, seen: Stored): Promise<Conflict | null> {
  return writeIf(key, mode, seen, {}, { method: "DELETE" });
}

/** Returns whether there was a value. */
export async function deleteAnyway(key: KeyRef): Promise<boolean> {
  return plain(await command(key.keyspace, ["DEL", key.name])) !== "0";
}

const CHECKED_EXPIRE = `
if redis.call('TYPE', KEYS[1]).ok ~= ARGV[1] or redis.call('PEXPIRETIME', KEYS[1]) ~= tonumber(ARGV[2]) then return 0 end
if ARGV[3] == '' then return redis.call('PERSIST', KEYS[1]) end
return redis.call('PEXPIRE', KEYS[1], ARGV[3])`;

/**
 * Sets or removes the TTL in a strong keyspace. A script checks only the type and the expiry, so it also works on a key
 * whose value changes constantly. A user who may not write from scripts compares the version instead.
 */
export async function setTtl(key: KeyRef, seen: Stored, ttlMs: number | undefined, byScript: boolean): Promise<Conflict | null> {
  if (byScript) {
    const reply = await command(key.keyspace, ["EVAL", CHECKED_EXPIRE, "1", key.name, seen.type, String(seen.expires_at_ms ?? -1), String(ttlMs ?? "")]);
    return plain(reply) === "0" ? conflictOf(key) : null;
  }
  const key_base64 = base64(key.name);
  // oxlint-disable-next-line unicorn/no-thenable -- The server names this field.
  const txn = { compare: [{ key_base64, version: seen.version }], then: [{ op: "expire", key_base64, ttl_ms: ttlMs }] };
  const { succeeded } = await send<{ succeeded: boolean }>("POST", `${keyspacePath(key.keyspace)}/txn`, txn);
  return succeeded ? null : conflictOf(key);
}
