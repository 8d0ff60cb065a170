// Server-sent events through `fetch`, because an `EventSource` cannot send credentials.

import { failureOf, open } from "./http";

/** The server sends a heartbeat every second. */
const IDLE_TIMEOUT_MS = 35_000;

/** Yields the events of each chunk. It ends only by throwing: a `Failure` from the server, or any other error. */
export async function* events<T>(path: string, signal: AbortSignal): AsyncGenerator<T[], never> {
  const idle = new AbortController();
  const withTimeout = <R>(step: Promise<R>): Promise<R> => {
    const timer = window.setTimeout(() => idle.abort(), IDLE_TIMEOUT_MS);
    return step.finally(() => window.clearTimeout(timer));
  };
  const response = await withTimeout(open(path, { signal: AbortSignal.any([signal, idle.signal]) }));
  if (!response.body) throw new Error("the stream has no body");
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (;;) {
    const { value } = await withTimeout(reader.read());
    if (value === undefined) throw new Error("the stream has ended");
    const complete = (rest + value).split("\n\n");
    rest = complete.pop() ?? "";
    const dataAfter = (prefix: string): string[] => complete.filter((one) => one.startsWith(prefix)).map((one) => one.slice(prefix.length));
    yield dataAfter("data: ").map((data) => JSON.parse(data) as T);
    const [problem] = dataAfter("event: error\ndata: ");
    if (problem) throw failureOf(response.status, problem);
  }
}
