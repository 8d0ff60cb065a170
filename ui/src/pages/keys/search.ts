// Searches keys in a bounded number of requests.

import { keyspacePath } from "../../api/cluster";
import { get } from "../../api/http";
import type { Page } from "../../api/keys";
import { pathWith } from "../../api/path";

const PAGE = 1000;
/** A search pauses after so many requests or results, until the user asks for more. */
const MOST_REQUESTS = 50;
const MOST_KEYS = 3000;

export interface Filter {
  /** A prefix or a glob. */
  text: string;
  glob: boolean;
  /** Empty for all types. */
  type: string;
}

export function isGlob(text: string): boolean {
  return /[*?[]/.test(text);
}

/** What every match begins with. */
export function fixedPrefix({ text, glob }: Filter): string {
  return glob ? text.replace(/[*?[\\].*/s, "") : text;
}

/** Yields each page from `cursor` on. */
export async function* pages(keyspace: string, { text, glob, type }: Filter, cursor: string | null, signal: AbortSignal): AsyncGenerator<Page> {
  while (cursor !== null) {
    const query = { [glob ? "match" : "prefix"]: text, type: type || undefined, limit: PAGE, cursor };
    const page: Page = await get<Page>(pathWith(`${keyspacePath(keyspace)}/keys`, {}, query), signal);
    yield page;
    cursor = page.cursor;
  }
}

/** All that is found from `cursor` until the search pauses. */
export async function search(keyspace: string, filter: Filter, cursor: string, signal: AbortSignal): Promise<Page> {
  const found: Page = { keys: [], cursor };
  let requests = 0;
  for await (const page of pages(keyspace, filter, cursor, signal)) {
    found.keys.push(...page.keys);
    found.cursor = page.cursor;
    requests += 1;
    if (requests === MOST_REQUESTS || found.keys.length >= MOST_KEYS) break;
  }
  return found;
}
