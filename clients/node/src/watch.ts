// Watches: the changes of a key or prefix, resumed on any node.

import { setTimeout as sleep } from "node:timers/promises";

import { Client, type ServiceError } from "@grpc/grpc-js";

import { Messages } from "./call";
import { CHANNEL_OPTIONS } from "./endpoints";
import { fromStatus, invalid, KvorumError, unreachable } from "./error";
import { type Changes, changes } from "./events";
import { methods, type WatchResponse } from "./protos";
import { type Attempt, PATIENCE_MS, type Requests } from "./requests";
import { pauseMs } from "./retry";
import { bytes, type Data } from "./values";

/** Failures that another attempt would only repeat. */
const FINAL = new Set(["INVALID", "NOKEYSPACE", "NOTSTRONG", "NOAUTH", "NOPERM", "UNIMPLEMENTED", "COMPACTED"]);
/** A node sends a cursor every 20 seconds, so a stream that is silent for this long is broken. */
const SILENCE_MS = 60_000;

/** What is watched, and from when. With neither `key` nor `prefix`, all keys are watched. */
export interface WatchOptions {
  key?: Data;
  prefix?: Data;
  /** Resumes after the changes with this cursor. Overrides `afterVersion` and `initialState`. */
  cursor?: string;
  /** Begins after this version. */
  afterVersion?: string;
  /** Begins with a put for each current key. */
  initialState?: boolean;
  /** Events without their values. */
  headerOnly?: boolean;
  /** Closes the watcher when it is aborted. */
  signal?: AbortSignal;
}

/** The responses of a watch, for `for await`. Leaving the loop or an error closes it. */
export interface Watcher extends AsyncIterableIterator<Changes> {
  /** Cancels the watch, and ends the iteration. */
  close(): void;
}

/** Establishes a watch, which is in `registry` until it is closed. Fails like any read. */
export async function watch(requests: Requests, options: WatchOptions, registry: Set<Watcher>): Promise<Watcher> {
  options.signal?.throwIfAborted();
  const subscription = new Subscription(requests, options);
  const close = (): void => {
    subscription.close();
    registry.delete(watcher);
    options.signal?.removeEventListener("abort", close);
  };
  const responses = subscription.responses(close);
  const watcher: Watcher = {
    close,
    next: () => responses.next(),
    // A generator would finish only after a pending `next`, and without `finally` before its first.
    return: () => {
      close();
      return responses.return();
    },
    [Symbol.asyncIterator]: () => watcher,
  };
  registry.add(watcher);
  options.signal?.addEventListener("abort", close);
  try {
    await subscription.open();
  } catch (error) {
    close();
    options.signal?.throwIfAborted();
    throw error;
  }
  return watcher;
}

/** The stream of one watch, and where it resumes. */
class Subscription {
  readonly #requests: Requests;
  readonly #request: object;
  #cursor: string | undefined;
  #resumable = true;
  #failures = 0;
  #closed = false;
  #first: WatchResponse | undefined;
  #stream: { client: Client; messages: Messages<WatchResponse> } | undefined;

  constructor(requests: Requests, { key, prefix, cursor, afterVersion, initialState, headerOnly }: WatchOptions) {
    if (key !== undefined && prefix !== undefined) throw invalid("watch a key or a prefix, not both");
    if (key?.length === 0) throw invalid("the key is empty");
    const target = { keyspace: requests.settings.keyspace, key: bytes(key ?? ""), prefix: bytes(prefix ?? "") };
    this.#requests = requests;
    this.#request = { ...target, afterVersion, initialState, headerOnly };
    this.#cursor = cursor;
  }

  async open(): Promise<void> {
    this.#first = await this.#requests.run("reads", (attempt) => this.#connect(attempt));
  }

  async *responses(done: () => void): AsyncGenerator<Changes, void, void> {
    try {
      for (let response = this.#first; response && !this.#closed; response = await this.#next()) {
        this.#cursor = response.cursor || this.#cursor;
        // A second initial state would repeat keys, and omit the deletion of others.
        this.#resumable = response.cursor !== "" || (this.#resumable && response.events.length === 0);
        yield changes(response);
      }
    } finally {
      done();
    }
  }

  close(): void {
    this.#closed = true;
    this.#disconnect();
  }

  /** The next response, after as many reconnections as it takes; nothing once the watch is closed. */
  async #next(): Promise<WatchResponse | undefined> {
    // A response with a long value may take as long as a request.
    const timeoutMs = Math.max(SILENCE_MS, this.#requests.settings.timeoutMs);
    let answer = await this.#receive(timeoutMs).catch((failure: ServiceError | KvorumError) =>
      failure instanceof KvorumError ? failure : fromStatus(failure, "reads").error,
    );
    if (!(answer instanceof KvorumError)) this.#failures = 0;
    while (answer instanceof KvorumError) {
      if (this.#closed) return undefined;
      if (FINAL.has(answer.code) || !this.#resumable) throw answer;
      await sleep(pauseMs(this.#failures));
      this.#failures += 1;
      answer = await this.#requests.readOnce((attempt) => this.#connect(attempt));
    }
    return answer;
  }

  /** Replaces the stream, and gives its first response. */
  async #connect({ client: shared, metadata, timeoutMs }: Attempt): Promise<WatchResponse> {
    if (this.#closed) throw invalid("the watch is closed");
    this.#disconnect();
    // A node limits the calls per connection, so watches would starve requests on a shared one.
    const options = { ...CHANNEL_OPTIONS, "grpc.use_local_subchannel_pool": 1 };
    const client = new Client(shared.getChannel().getTarget(), this.#requests.settings.credentials, options);
    const request = { ...this.#request, cursor: this.#cursor };
    this.#stream = { client, messages: new Messages(client, methods.watch, request, metadata) };
    return this.#receive(timeoutMs + PATIENCE_MS);
  }

  async #receive(withinMs: number): Promise<WatchResponse> {
    const response = await this.#stream?.messages.next(withinMs);
    if (!response) throw unreachable("the node ended the stream");
    return response;
  }

  #disconnect(): void {
    this.#stream?.messages.close();
    this.#stream?.client.close();
    this.#stream = undefined;
  }
}
