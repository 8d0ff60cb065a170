// Writes of elements. Each is a script that first checks what the user saw, and otherwise changes nothing.

import { harmless, refusal } from "../../api/failure";
import type { CollectionType, Element, KeyRef } from "../../api/keys";
import { type Reply, type Word, bytesOf, command, plain } from "../../api/redis";
import { ofJson, ofText } from "../../bytes";

/** The hash field, list index, member or stream id that names an element. */
export function nameIn(type: CollectionType, element: Element): Uint8Array {
  if (type === "hash") return ofJson(element.field, element.field_base64);
  if (type === "list") return ofText(String(element.index));
  return ofJson(element.id ?? element.value, element.value_base64);
}

/** The value of a field or list element, or the score of a member. */
export interface Seen {
  value: Uint8Array;
  /** Its SHA-1, so that a large value need not be sent back. */
  digest?: string;
}

export function seenIn(type: CollectionType, element: Element): Seen {
  return { value: type === "zset" ? ofText(element.score ?? "") : ofJson(element.value, element.value_base64) };
}

export interface Target {
  key: KeyRef;
  type: CollectionType;
  name: Uint8Array;
}

const READS: Partial<Record<CollectionType, string>> = { hash: "HGET", list: "LINDEX", zset: "ZSCORE" };

/** Whether the elements have a value or score apart from their name. */
export function isChangeable(type: CollectionType): boolean {
  return type in READS;
}

function run(key: KeyRef, script: string, ...args: Word[]): Promise<Reply> {
  return command(key.keyspace, ["EVAL", script, "1", key.name, ...args]);
}

function prelude(type: CollectionType): string {
  const read = READS[type] ? `local value = redis.call('${READS[type]}', KEYS[1], ARGV[1]) if not value then return 0 end` : "";
  return `if redis.call('TYPE', KEYS[1]).ok ~= '${type}' then return 0 end ${read}`;
}

/** Null if the element does not exist. */
export async function readElement({ key, type, name }: Target): Promise<Seen | null> {
  const reply = await harmless(run(key, `${prelude(type)} return {value, redis.sha1hex(value)}`, name));
  return Array.isArray(reply) ? { value: bytesOf(reply[0]), digest: plain(reply[1]) } : null;
}

/** Nothing was written, because the element is not as the user saw it. */
export interface ElementConflict {
  present: Seen | null;
}

async function writeIf(target: Target, seen: Seen, write: string, argument: Word): Promise<ElementConflict | null> {
  const { key, type, name } = target;
  if (!isChangeable(type)) return plain(await run(key, `${prelude(type)} return ${write}`, name)) === "0" ? { present: null } : null;
  const check = `if ${seen.digest ? "redis.sha1hex(value)" : "value"} ~= ARGV[2] then return 0 end`;
  const reply = await run(key, `${prelude(type)} ${check} ${write} return 1`, name, seen.digest ?? seen.value, argument);
  return plain(reply) === "0" ? { present: await readElement(target) } : null;
}

const SETS: Partial<Record<CollectionType, string>> = {
  hash: "redis.call('HSETEX', KEYS[1], 'KEEPTTL', 'FIELDS', 1, ARGV[1], ARGV[3])",
  list: "redis.call('LSET', KEYS[1], ARGV[1], ARGV[3])",
  zset: "redis.call('ZADD', KEYS[1], 'XX', ARGV[3], ARGV[1])",
};

export function changeElement(target: Target, seen: Seen, value: Uint8Array): Promise<ElementConflict | null> {
  if (target.type === "zset") checkScore(value);
  return writeIf(target, seen, SETS[target.type] ?? "", value);
}

const LREM = "redis.call('LREM', KEYS[1], 1, ARGV[3])";
const REMOVALS: Record<CollectionType, string> = {
  hash: "redis.call('HDEL', KEYS[1], ARGV[1])",
  // Redis removes by value only, so the element first becomes unique. The first LREM fails before that if it is denied.
  list: `${LREM} ${SETS.list} ${LREM}`,
  set: "redis.call('SREM', KEYS[1], ARGV[1])",
  zset: "redis.call('ZREM', KEYS[1], ARGV[1])",
  stream: "redis.call('XDEL', KEYS[1], ARGV[1])",
};

export function removeElement(target: Target, seen: Seen): Promise<ElementConflict | null> {
  return writeIf(target, seen, REMOVALS[target.type], crypto.getRandomValues(new Uint8Array(16)));
}

const ADDITIONS: Record<CollectionType, string> = {
  hash: "'HSETNX', KEYS[1]",
  list: "'RPUSH', KEYS[1]",
  set: "'SADD', KEYS[1]",
  zset: "'ZADD', KEYS[1], 'NX'",
  stream: "'XADD', KEYS[1], '*'",
};

/** Adds an element if the key has the `expected` type, where "none" creates it. Returns the type that it has otherwise. */
export async function addElement(key: KeyRef, type: CollectionType, expected: string, words: Uint8Array[], ttlMs?: number): Promise<string | null> {
  if (type === "zset" && words[0]) checkScore(words[0]);
  const script = `local found = redis.call('TYPE', KEYS[1]).ok if found ~= ARGV[1] then return {found} end
    local added = redis.call(${ADDITIONS[type]}, unpack(ARGV, 3)) if ARGV[2] ~= '' then redis.call('PEXPIRE', KEYS[1], ARGV[2]) end return added`;
  const reply = await run(key, script, expected, String(ttlMs ?? ""), ...words);
  if (Array.isArray(reply)) return plain(reply[0]);
  if (plain(reply) === "0") throw refusal(`Nothing was added: this ${type === "hash" ? "field" : "member"} exists already.`);
  return null;
}

/** An error inside a script would leave its outcome unknown. */
function checkScore(score: Uint8Array): void {
  const text = new TextDecoder().decode(score);
  const isNumber = /^[+-]?(\d+\.?\d*|\.\d+)(e[+-]?\d+)?$/i.test(text) && Number.isFinite(Number(text));
  if (!isNumber && !/^[+-]?inf$/i.test(text)) throw refusal("Nothing was saved: a score is a number, inf or -inf.");
}
