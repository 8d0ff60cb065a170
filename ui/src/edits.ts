// The Redis command behind each edit of a collection.

import type { CollectionType, Element } from "./api";
import { ofJson, ofText } from "./bytes";
import type { Word } from "./redis";

export interface Edit {
  action: "Add" | "Save" | "Remove";
  /** The element that is changed. */
  subject?: Uint8Array;
  /** Labels and initial values. */
  inputs: Record<string, Uint8Array>;
  words: (inputs: Uint8Array[]) => Word[];
  /** What a reply of 0 means, if it is a failure. */
  ifZero?: string;
}

const EMPTY = new Uint8Array();
// A push or pop shifts the indexes of a list, so a script checks the element first.
const CHECKED_LSET = "if redis.call('LINDEX', KEYS[1], ARGV[1]) ~= ARGV[2] then return 0 end redis.call('LSET', KEYS[1], ARGV[1], ARGV[3])";
const SHIFTED = "Nothing was changed: another client has changed the list.";

export function addition(type: CollectionType, key: Uint8Array): Edit {
  const add = (inputs: Edit["inputs"], ...start: Word[]): Edit => (
    { action: "Add", inputs, words: (typed) => [...start, ...typed], ifZero: "Nothing was added: it exists already." }
  );
  switch (type) {
    case "hash": return add({ Field: EMPTY, Value: EMPTY }, "HSETNX", key);
    case "list": return add({ Value: EMPTY }, "RPUSH", key);
    case "set": return add({ Member: EMPTY }, "SADD", key);
    case "zset": return add({ Score: EMPTY, Member: EMPTY }, "ZADD", key, "NX");
    case "stream": return add({ Field: EMPTY, Value: EMPTY }, "XADD", key, "*");
  }
}

/** For hashes, lists and sorted sets. */
export function change(type: CollectionType, key: Uint8Array, element: Element): Edit {
  const value = ofJson(element.value, element.value_base64);
  const subject = nameOf(type, element);
  const edit = { action: "Save", subject, inputs: { Value: value } } as const;
  if (type === "hash") return { ...edit, words: (typed) => ["HSET", key, subject, ...typed] };
  if (type === "zset") return { ...edit, inputs: { Score: ofText(element.score ?? "") }, words: (typed) => ["ZADD", key, ...typed, value] };
  return { ...edit, ifZero: SHIFTED, words: (typed) => ["EVAL", `${CHECKED_LSET} return 1`, "1", key, String(element.index), value, ...typed] };
}

export function removal(type: CollectionType, key: Uint8Array, element: Element): Edit {
  const subject = nameOf(type, element);
  const edit = { action: "Remove", subject, inputs: {} } as const;
  if (type !== "list") return { ...edit, words: () => [{ hash: "HDEL", set: "SREM", zset: "ZREM", stream: "XDEL" }[type], key, subject] };
  // Redis removes by value only, so the element first becomes unique. The first LREM fails before that if it is denied.
  const marker = crypto.getRandomValues(new Uint8Array(16));
  const remove = "redis.call('LREM', KEYS[1], 1, ARGV[3])";
  return { ...edit, ifZero: SHIFTED, words: () => ["EVAL", `${remove} ${CHECKED_LSET} return ${remove}`, "1", key, String(element.index), subject, marker] };
}

function nameOf(type: CollectionType, element: Element): Uint8Array {
  return type === "hash" ? ofJson(element.field, element.field_base64) : ofJson(element.id ?? element.value, element.value_base64);
}
