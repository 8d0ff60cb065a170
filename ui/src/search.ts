// Searches keys in a bounded number of requests.

import { type Item, type Page, get } from "./api";
import { inPath, ofText } from "./bytes";

const PAGE = 1000;
/** A search pauses after so many requests or results, until the user asks for more. */
const MOST_REQUESTS = 50;
const MOST_KEYS = 3000;

export function isGlob(text: string): boolean {
  return /[*?[]/.test(text);
}

/** Yields all that was found from `cursor` on, after each request. */
export async function* search(keyspace: string, text: string, glob: boolean, type: string, cursor: string, signal: AbortSignal): AsyncGenerator<Page> {
  const filter = `${glob ? "match" : "prefix"}=${inPath(ofText(text))}${type && `&type=${encodeURIComponent(type)}`}`;
  let keys: Item[] = [];
  let next: string | null = cursor;
  for (let requests = 0; next !== null && requests < MOST_REQUESTS && keys.length < MOST_KEYS; requests += 1) {
    const query: string = `${filter}&limit=${PAGE}&cursor=${encodeURIComponent(next)}`;
    const page: Page = await get<Page>(`/v1/keyspaces/${encodeURIComponent(keyspace)}/keys?${query}`, signal);
    keys = [...keys, ...page.keys];
    next = page.cursor;
    yield { keys, cursor: next };
  }
}
