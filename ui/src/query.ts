// Reads that are kept current, on top of TanStack Query. `Loaded` renders their states.

import { InfiniteQueryObserver, QueryClient, type QueryKey, QueryObserver, type QueryObserverResult, hashKey } from "@tanstack/query-core";
import { useEffect, useLayoutEffect, useMemo, useRef } from "preact/hooks";

import { type Failure, asFailure, hasStatus } from "./api/failure";
import { session } from "./api/session";
import { useRerender } from "./store";

/** How late a poll may be before its data counts as stale. */
const OVERDUE_MS = 5000;

const client = new QueryClient({
  defaultOptions: {
    // Nothing is cached beyond its page, where it would pass for current. The next poll is the retry.
    queries: { gcTime: 0, retry: false, networkMode: "always", structuralSharing: false },
  },
});
client.mount();
session.subscribe(() => client.clear());

export interface Query<T> {
  /** The last answer. It stays when a later request fails, unless access is denied or the thing is gone. */
  data: T | undefined;
  /** Why the last request failed. */
  failure: Failure | undefined;
  /** There is data, but the last request failed or is overdue. */
  stale: boolean;
  loadedMs: number;
}

/** Loads again all queries whose key begins like this, and waits for them. */
export function refresh(queryKey: QueryKey = []): Promise<void> {
  return client.invalidateQueries({ queryKey });
}

/** Polls every `everyMs` while the tab is visible. The key must name everything that `load` depends on. */
export function useQuery<T>(queryKey: QueryKey, everyMs: number, load: (signal: AbortSignal, previous: T | undefined) => Promise<T>): Query<T> {
  const latest = useRef(load);
  const observer = useMemo(() => {
    const queryFn = ({ signal }: { signal: AbortSignal }) => latest.current(signal, client.getQueryData<T>(queryKey));
    return new QueryObserver<T>(client, { queryKey, queryFn, refetchInterval: everyMs });
  }, [hashKey(queryKey), everyMs]);
  latest.current = load;
  return useObserver(observer, everyMs);
}

export interface PagedQuery<T> extends Query<T[]> {
  busy: boolean;
  loadMore: () => void;
}

/** Loads pages on demand, and does not poll. The first cursor is empty. */
export function usePagedQuery<T extends { cursor: string | null }>(queryKey: QueryKey, load: (cursor: string, signal: AbortSignal) => Promise<T>): PagedQuery<T> {
  const observer = useMemo(() => new InfiniteQueryObserver(client, {
    queryKey,
    queryFn: ({ pageParam, signal }) => load(pageParam, signal),
    initialPageParam: "",
    getNextPageParam: (page: T) => page.cursor,
    refetchOnWindowFocus: false,
  }), [hashKey(queryKey)]);
  const query = useObserver(observer);
  return { ...query, data: query.data?.pages, busy: observer.getCurrentResult().isFetching, loadMore: () => void observer.fetchNextPage() };
}

interface Observer<T> {
  subscribe(listener: () => void): () => void;
  getCurrentResult(): QueryObserverResult<T>;
}

function useObserver<T>(observer: Observer<T>, everyMs?: number): Query<T> {
  const rerender = useRerender();
  useLayoutEffect(() => observer.subscribe(rerender), [observer]);
  const { data, error, isSuccess, dataUpdatedAt: loadedMs } = observer.getCurrentResult();

  // The library forgets an error during the next attempt, but it holds until one succeeds.
  const last = useMemo<{ failure?: Failure | undefined; denied?: boolean }>(() => ({}), [observer]);
  if (error) Object.assign(last, { failure: asFailure(error), denied: last.denied || hasStatus(error, 401, 403, 404) });
  else if (isSuccess) Object.assign(last, { failure: undefined, denied: false });

  const dueMs = everyMs && data !== undefined ? loadedMs + everyMs + OVERDUE_MS : Infinity;
  useEffect(() => {
    if (dueMs === Infinity) return undefined;
    const timer = window.setTimeout(rerender, dueMs - Date.now() + 50);
    return () => window.clearTimeout(timer);
  }, [dueMs]);

  const shown = last.denied ? undefined : data;
  return { data: shown, failure: last.failure, stale: shown !== undefined && (last.failure !== undefined || Date.now() > dueMs), loadedMs };
}
