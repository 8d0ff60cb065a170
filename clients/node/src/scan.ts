// Scans: all items of a keyspace, a page at a time.

import type { ServiceError } from "@grpc/grpc-js";

import type { Messages } from "./call";
import { fromStatus, invalid, isWorthRepeating } from "./error";
import { methods, type ScanResponse } from "./protos";
import { PATIENCE_MS, type Requests } from "./requests";
import { bytes, type Data, type Item, item } from "./values";

/** What a scan returns. */
export interface ScanOptions {
  /** At most so many items. */
  limit?: number;
  /** Items without their values. */
  headerOnly?: boolean;
}

/** A stream of pages, and the page that was fetched last; nothing at the end. */
interface Stream {
  pages: Messages<ScanResponse>;
  page: ScanResponse | undefined;
}

/**
 * Every live item whose key begins with a prefix. When a node fails in the middle, the scan goes on at another one
 * behind the last page: an item that does not change is returned exactly once.
 */
export async function* scan(requests: Requests, prefix: Data, options: ScanOptions): AsyncGenerator<Item, void, void> {
  const { limit, headerOnly } = options;
  if (limit !== undefined && !(Number.isSafeInteger(limit) && limit > 0)) {
    throw invalid(`limit is ${limit}: it is a whole number from 1`);
  }
  let returned = 0;
  let cursor = "";
  let stream: Stream | undefined;
  try {
    do {
      const left = limit === undefined ? 0 : limit - returned;
      const rest = { prefix: bytes(prefix), cursor, headerOnly, limit: left };
      stream = (stream && (await goOn(requests, stream))) ?? (await open(requests, rest));
      for (const one of stream.page?.items ?? []) {
        yield item(one);
        returned += 1;
      }
      cursor = stream.page?.cursor ?? "";
    } while (cursor !== "" && returned !== limit);
  } finally {
    stream?.pages.close();
  }
}

/** The next page of a stream; nothing if it broke and is worth a new beginning behind the page before. */
async function goOn({ settings }: Requests, { pages }: Stream): Promise<Stream | undefined> {
  try {
    return { pages, page: await pages.next(settings.timeoutMs + PATIENCE_MS) };
  } catch (failure) {
    const { error } = fromStatus(failure as ServiceError, "reads");
    if (!isWorthRepeating(error, false)) throw error;
    return undefined;
  }
}

/** A new stream with its first page. */
function open(requests: Requests, rest: object): Promise<Stream> {
  const { keyspace, reads } = requests.settings;
  return requests.run("reads", async (attempt) => {
    const { timeoutMs } = attempt;
    const pages = attempt.open<ScanResponse>(methods.scan, { keyspace, ...reads, ...rest, timeoutMs });
    return { pages, page: await pages.next(attempt.remainingMs + PATIENCE_MS) };
  });
}
