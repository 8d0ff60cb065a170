// Keeps what is shown true: asks again and again while somebody looks.

import { useEffect, useRef, useState } from "preact/hooks";

import { Failure } from "./api";

export interface Polled<T> {
  /** What was answered last; stays when an answer fails to come. */
  data: T | undefined;
  /** Why the last question had no answer. */
  failure: Failure | undefined;
  /** Asks now. */
  refresh: () => void;
}

/** Asks every `everyMs` while the page can be seen, and anew when `key` changes. */
export function usePoll<T>(key: string, everyMs: number, question: (signal: AbortSignal) => Promise<T>): Polled<T> {
  const [answer, setAnswer] = useState<{ key: string; data?: T; failure?: Failure }>({ key });
  const [wanted, setWanted] = useState(0);
  const latest = useRef(question);
  latest.current = question;

  useEffect(() => {
    const ending = new AbortController();
    let timer = 0;
    let inFlight = false;
    const turn = async () => {
      // A second request would start a second timer, and could be answered before the first.
      if (inFlight) return;
      inFlight = true;
      try {
        const data = await latest.current(ending.signal);
        if (!ending.signal.aborted) setAnswer({ key, data });
      } catch (error) {
        if (ending.signal.aborted) return;
        const failure = error instanceof Failure ? error : new Failure(String(error), -1, "PAGE", "no");
        setAnswer((before) => (before.key === key ? { ...before, failure } : { key, failure }));
      } finally {
        inFlight = false;
      }
      if (!ending.signal.aborted && !document.hidden) timer = window.setTimeout(turn, everyMs);
    };
    const look = () => {
      window.clearTimeout(timer);
      if (!document.hidden) void turn();
    };
    void turn();
    document.addEventListener("visibilitychange", look);
    return () => {
      ending.abort();
      window.clearTimeout(timer);
      document.removeEventListener("visibilitychange", look);
    };
  }, [key, everyMs, wanted]);

  const current = answer.key === key ? answer : { key };
  return { data: current.data, failure: current.failure, refresh: () => setWanted((count) => count + 1) };
}
