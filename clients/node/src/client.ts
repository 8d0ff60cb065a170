// The client: what can be asked of a cluster.

import { KvorumError, named } from "./error";
import {
  type Compare,
  effectOf,
  type Operation,
  outcomes,
  type Results,
  type Step,
  wireCompare,
  wireStep,
} from "./operations";
import { type Options, settings } from "./options";
import { type BatchResponse, type GetResponse, methods, type TxnResponse, type WrittenResponse } from "./protos";
import { type Attempt, NOT_STRONG, Requests } from "./requests";
import { routeOfRead, routeToLeader } from "./routing";
import { scan, type ScanOptions } from "./scan";
import { bytes, type Data, expiry, found, type Item, type Written, written } from "./values";
import { watch, type Watcher, type WatchOptions } from "./watch";

/** How a key is read. */
export interface GetOptions {
  /** An answer older than this version is not accepted. */
  minVersion?: string;
  /** The item has everything but the value. */
  headerOnly?: boolean;
}

/** How a value is stored. */
export interface PutOptions {
  /** How long it is visible; for ever when absent. */
  ttlMs?: number;
}

/** What became of a compare-and-swap. */
export type Swap = { swapped: true; version: string } | { swapped: false; current: Item | undefined };

/** Comparisons, and what is done if all of them hold, or else. */
export interface Txn<Then extends readonly Step[], Else extends readonly Step[]> {
  compare?: readonly Compare[];
  then?: Then;
  else?: Else;
  /** If a step fails, roll back and reject with an error that names it. True when absent. */
  atomic?: boolean;
}

/** Whether all comparisons held, and what became of the steps that were chosen for it. */
export type TxnResult<Then extends readonly Step[], Else extends readonly Step[]> =
  | { succeeded: true; results: Results<Then> }
  | { succeeded: false; results: Results<Else> };

/**
 * A client of a cluster: it sends a request to the leader of its key, or else to any node. Every method fails with a
 * `KvorumError`, which says whether the request may have been executed.
 */
export class Kvorum {
  readonly #requests: Requests;
  readonly #watchers = new Set<Watcher>();

  /** Connections are made when they are needed. */
  constructor(options: Options) {
    this.#requests = new Requests(settings(options));
  }

  /** The addresses that requests go to: the given ones, and those of their regions' nodes soon after the first answer. */
  get nodes(): string[] {
    return this.#requests.nodes;
  }

  /** The value of a key, if it has one. */
  async get(key: Data, { minVersion, headerOnly }: GetOptions = {}): Promise<Item | undefined> {
    const { keyspace, reads } = this.#requests.settings;
    const request = { keyspace, ...reads, key: bytes(key), minVersion, headerOnly };
    const answer = await this.#requests.run(
      "reads",
      (attempt) => attempt.call<GetResponse>(methods.get, { ...request, timeoutMs: attempt.timeoutMs }),
      routeOfRead(request.key, reads),
    );
    return found(key, answer);
  }

  /** Stores a value. */
  async put(key: Data, value: Data, { ttlMs }: PutOptions = {}): Promise<Written> {
    const { keyspace, writes } = this.#requests.settings;
    const request = { keyspace, ...writes, key: bytes(key), value: bytes(value), ...expiry(ttlMs) };
    const answer = await this.#requests.run(
      "writes",
      (attempt) => attempt.call<WrittenResponse>(methods.put, { ...request, timeoutMs: attempt.timeoutMs }),
      routeToLeader(request.key),
    );
    return written(answer);
  }

  /** Deletes a key. Deleting one that has no value is no error. */
  async delete(key: Data): Promise<Written> {
    const { keyspace, writes } = this.#requests.settings;
    const request = { keyspace, ...writes, key: bytes(key) };
    const answer = await this.#requests.run(
      "writes",
      (attempt) => attempt.call<WrittenResponse>(methods.delete, { ...request, timeoutMs: attempt.timeoutMs }),
      routeToLeader(request.key),
    );
    return written(answer);
  }

  /**
   * Runs up to 4096 operations that are independent of each other in one call. Each has its own result, which is a
   * `KvorumError` if it failed; those are not repeated one by one.
   */
  async batch<const Operations extends readonly Operation[]>(operations: Operations): Promise<Results<Operations>> {
    const { names } = this.#requests;
    const mayHaveNames = !names.areRefused;
    let { results } = await this.#sendBatch(operations);
    if (mayHaveNames && results.some(({ failure }) => failure?.code === NOT_STRONG)) {
      // The writes were refused because they had names, and did nothing; the reads are simply done again.
      names.noteRefusal();
      ({ results } = await this.#sendBatch(operations));
    }
    return outcomes(operations, results);
  }

  async #sendBatch(operations: readonly Operation[]): Promise<BatchResponse> {
    const { keyspace, reads, writes } = this.#requests.settings;
    const effect = effectOf(operations);
    const [first] = operations;
    const route = first && (effect === "reads" ? routeOfRead(first.key, reads) : routeToLeader(first.key));
    const send = (attempt: Attempt) => {
      const common = { keyspace, timeoutMs: attempt.timeoutMs };
      const wire = operations.map((one) => wireStep(one, { ...common, ...reads }, { ...common, ...writes }));
      return attempt.call<BatchResponse>(methods.batch, { operations: wire });
    };
    const response = await this.#requests.run(effect, send, route);
    this.#requests.noteBatch(route, response);
    return response;
  }

  /** Every item whose key begins with `prefix`, to be used in `for await`. The order is that of the slots. */
  scan(prefix: Data = "", options: ScanOptions = {}): AsyncGenerator<Item, void, void> {
    return scan(this.#requests, prefix, options);
  }

  /**
   * Stores a value if the key still has the version that was read, or still has no value if nothing was. Otherwise
   * gives the item that is there now. Needs a strong keyspace, as all that follows.
   */
  async cas(
    key: Data,
    expected: { version: string } | undefined,
    value: Data,
    options: PutOptions = {},
  ): Promise<Swap> {
    const { succeeded, results } = await this.txn({
      compare: [expected ? { key, version: expected.version } : { key, exists: false }],
      then: [{ op: "put", key, value, ...options }],
      else: [{ op: "get", key }],
      atomic: false,
    });
    return succeeded
      ? { swapped: true, version: done(results[0]).version }
      : { swapped: false, current: done(results[0]) };
  }

  /** Adds to the decimal integer that the value is, and returns the sum. A missing value counts as zero. */
  async incr(key: Data, by: bigint | number = 1): Promise<bigint> {
    const { results } = await this.txn({ then: [{ op: "increment", key, by }], atomic: false });
    return done(results[0] ?? named("BROKEN", "", "the answer has no sum", "writes"));
  }

  /**
   * Compares and then reads and writes, in one step. In a sharded keyspace all keys must share a slot: `{user}:1`.
   * With `atomic: false` a step fails alone: its result is a `KvorumError`, and the other steps are applied.
   */
  async txn<const Then extends readonly Step[] = [], const Else extends readonly Step[] = []>(
    txn: Txn<Then, Else>,
  ): Promise<TxnResult<Then, Else>> {
    const { compare = [], then = [], else: otherwise = [], atomic = true } = txn;
    const request = {
      keyspace: this.#requests.settings.keyspace,
      compares: compare.map(wireCompare),
      success: then.map((step) => wireStep(step)),
      failure: otherwise.map((step) => wireStep(step)),
      atomic,
    };
    const first = compare[0] ?? then[0] ?? otherwise[0];
    const { succeeded, results } = await this.#requests.run(
      effectOf([...then, ...otherwise]),
      (attempt) => attempt.call<TxnResponse>(methods.txn, { ...request, timeoutMs: attempt.timeoutMs }),
      first && routeToLeader(first.key),
    );
    if (atomic && results.some((result) => result.failure)) {
      const text = "a step failed, and this node is too old to roll back: other steps may have been applied";
      throw new KvorumError("BROKEN", "unknown", text);
    }
    return succeeded
      ? { succeeded, results: outcomes(then as Then, results) }
      : { succeeded, results: outcomes(otherwise as Else, results) };
  }

  /**
   * The changes of a key or prefix. The watch is established when this resolves, and resumes on any node without a gap
   * or a duplicate. It fails with `COMPACTED` if the history does not reach back far enough.
   */
  watch(options: WatchOptions = {}): Promise<Watcher> {
    return watch(this.#requests, options, this.#watchers);
  }

  /** Closes all watchers and connections. Idle connections do not keep a program from ending. */
  close(): void {
    for (const watcher of this.#watchers) watcher.close();
    this.#requests.close();
  }
}

/** The result of a step that is a whole request. */
function done<Result>(result: Result | KvorumError): Result {
  if (result instanceof KvorumError) throw result;
  return result;
}
