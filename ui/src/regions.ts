// Replicas per region as text, in the syntax of `kvorum keyspace create --regions`.

import type { Keyspace } from "./api/cluster";

export function formatRegions(regions: Keyspace["regions"]): string {
  return Object.entries(regions).map(([name, replicas]) => `${name}=${replicas}`).join(", ");
}

/** Undefined if the text is malformed or repeats a region. The server checks names and limits. */
export function parseRegions(text: string): Record<string, number> | undefined {
  const regions = new Map<string, number>();
  for (const part of text.split(",")) {
    const [, name, replicas] = /^\s*([^\s=]+)\s*=\s*(\d{1,9})\s*$/.exec(part) ?? [];
    if (name === undefined || regions.has(name)) return undefined;
    regions.set(name, Number(replicas));
  }
  return Object.fromEntries(regions);
}
