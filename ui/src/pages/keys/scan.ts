// Searches the fields of a hash or the members of a set or sorted set, in a bounded number of requests.

import type { CollectionType, Element } from "../../api/keys";
import { command, plain } from "../../api/redis";
import { isGlob } from "./search";

export const SCANS: Partial<Record<CollectionType, string>> = { hash: "HSCAN", set: "SSCAN", zset: "ZSCAN" };

const COUNT = 200;
const MOST_REQUESTS = 50;
const ENOUGH = 50;

type Bulk = string | { base64: string };

export interface Matches {
  type: CollectionType;
  elements: Element[];
  cursor: string | null;
  /** Absent for a search, which reads several. */
  version?: string;
}

/** A page of matches from `cursor` on. As for keys, `text` is a glob or else a prefix. */
export async function scan(keyspace: string, key: Uint8Array, type: CollectionType, text: string, cursor: string, signal: AbortSignal): Promise<Matches> {
  const pattern = isGlob(text) ? text : `${text.replaceAll("\\", "\\\\")}*`;
  const elements: Element[] = [];
  let next: string | null = cursor || "0";
  for (let requests = 0; next !== null && requests < MOST_REQUESTS && elements.length < ENOUGH; requests += 1) {
    const words = [SCANS[type] ?? "", key, next, "MATCH", pattern, "COUNT", String(COUNT)];
    const [after, found] = (await command(keyspace, words, signal)) as [string, Bulk[]];
    for (let at = 0; at < found.length; at += type === "set" ? 1 : 2) elements.push(element(type, found[at], found[at + 1]));
    next = after === "0" ? null : after;
  }
  return { type, elements, cursor: next };
}

function element(type: CollectionType, first: Bulk = "", second: Bulk = ""): Element {
  const named = (name: "field" | "value", bulk: Bulk): Element => (typeof bulk === "string" ? { [name]: bulk } : { [`${name}_base64`]: bulk.base64 });
  if (type === "hash") return { ...named("field", first), ...named("value", second) };
  return type === "zset" ? { ...named("value", first), score: plain(second) } : named("value", first);
}
