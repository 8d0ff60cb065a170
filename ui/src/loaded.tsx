// The one place that renders a read as loading, failed, stale or partial.

import { type ComponentChildren, type JSX, createContext } from "preact";
import { useContext } from "preact/hooks";

import { reasonIn } from "./api/failure";
import { time } from "./format";
import type { Query } from "./query";

/** True beneath a notice which says that the data is old, so that it is said once. */
export const StaleContext = createContext(false);

/** Shows the children only with data. Stale data gets a notice, and nothing in it is green. */
export function Loaded<T>({ query: { data, failure, stale, loadedMs }, what, children }: {
  query: Query<T>;
  /** Completes "Could not load …". */
  what: string;
  children: (data: T, stale: boolean) => ComponentChildren;
}): JSX.Element {
  const isAnnounced = useContext(StaleContext);
  if (data === undefined) {
    if (!failure) return <p class="empty" aria-busy="true">Loading {what} …</p>;
    return <p class="notice bad" role="alert">Could not load {what}: {reasonIn(failure.message)}.</p>;
  }
  const isNews = stale && !(isAnnounced && (failure?.isSilence ?? true));
  return (
    <div class={stale ? "loaded stale" : "loaded"}>
      {isNews && <p class="notice warning" role="status">Showing {what} as of {time(loadedMs)}: {failure ? reasonIn(failure.message) : "the node is slow to answer"}.</p>}
      <StaleContext.Provider value={isAnnounced || stale}>{children(data, stale)}</StaleContext.Provider>
    </div>
  );
}

/** The same for a figure in a cell or a sentence. */
export function LoadedText<T>({ query: { data, failure, stale, loadedMs }, children }: { query: Query<T>; children: (data: T) => string }): JSX.Element {
  if (data === undefined) return failure ? <span class="bad">unknown<small> {reasonIn(failure.message)}</small></span> : <span aria-busy="true">…</span>;
  return <span>{children(data)}{stale && <small class="warning"> as of {time(loadedMs)}{failure && `: ${reasonIn(failure.message)}`}</small>}</span>;
}

/** Says what is missing from the data below it. */
export function Incomplete({ children }: { children: ComponentChildren }): JSX.Element {
  return <div class="notice warning actions" role="status">{children}</div>;
}
