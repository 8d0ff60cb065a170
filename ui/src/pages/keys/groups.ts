// Groups keys by prefix, like folders, at the delimiters ":" and "/".

import type { Item } from "../../api/keys";
import { asText, ofJson, ofText, shown } from "../../bytes";

export interface Group {
  /** Ends with a delimiter. */
  prefix: string;
  keys: number;
}

const DELIMITERS = ofText(":/");
const { compare } = new Intl.Collator("en", { numeric: true });

/** The groups of two or more keys one level below `prefix`, and the other keys, both sorted. */
export function grouped(items: Item[], prefix: string): { groups: Group[]; items: Item[] } {
  const start = ofText(prefix).length;
  const prefixes = items.map((item) => groupOf(ofJson(item.key, item.key_base64), start));
  const counts = new Map<string, number>();
  for (const one of prefixes) if (one) counts.set(one, (counts.get(one) ?? 0) + 1);
  const groups = Array.from(counts, ([one, keys]) => ({ prefix: one, keys })).filter(({ keys }) => keys > 1);
  const others = items.filter((_, at) => (counts.get(prefixes[at] ?? "") ?? 0) < 2);
  return { groups: groups.toSorted((a, b) => compare(a.prefix, b.prefix)), items: sorted(others) };
}

/** In natural order: user:2 comes before user:10. */
export function sorted(items: Item[]): Item[] {
  const named = items.map((item) => ({ item, name: shown(ofJson(item.key, item.key_base64)) }));
  return named.toSorted((a, b) => compare(a.name, b.name)).map(({ item }) => item);
}

/** Each level of a prefix, with the prefix up to its end. */
export function levels(prefix: string): { name: string; prefix: string }[] {
  const parts = prefix.matchAll(/[^:/]*[:/]|[^:/]+/g);
  return Array.from(parts, ({ 0: name, index }) => ({ name, prefix: prefix.slice(0, index + name.length) }));
}

/** The key up to its next delimiter. Null without one, or if the search field could not hold that prefix. */
function groupOf(key: Uint8Array, start: number): string | null {
  const end = key.findIndex((byte, at) => at >= start && DELIMITERS.includes(byte));
  if (end < 0) return null;
  const prefix = key.subarray(0, end + 1);
  const text = asText(prefix);
  return text === shown(prefix) ? text : null;
}
