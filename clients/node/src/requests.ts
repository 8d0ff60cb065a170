// Requests on their way, and the one place where they are repeated.

import { setTimeout as sleep } from "node:timers/promises";

import type { Client, Metadata, ServiceError } from "@grpc/grpc-js";

import { call, Messages } from "./call";
import { Discovery } from "./discovery";
import { type Endpoint, Endpoints } from "./endpoints";
import { type Effect, fromStatus, isTransient, isWorthRepeating, KvorumError } from "./error";
import { Names } from "./names";
import type { Settings } from "./options";
import type { BatchResponse, Method } from "./protos";
import { Budget, pauseMs } from "./retry";
import { type Route, Router } from "./routing";

/** How much longer than the node the client waits, so that the node's own, more telling answer arrives. */
export const PATIENCE_MS = 250;
/** The longest timeout that a node takes. It extends that while a request makes progress. */
const MAX_NODE_TIMEOUT_MS = 30_000;
/** How an eventual keyspace refuses what only strong ones have, names for writes among it. */
export const NOT_STRONG = "NOTSTRONG";

/** One attempt of a request: where it goes and how long it may take. */
export class Attempt {
  constructor(
    readonly client: Client,
    readonly metadata: Metadata,
    /** The time that is left. */
    readonly remainingMs: number,
  ) {}

  /** What the messages say of that time. */
  get timeoutMs(): number {
    return Math.min(this.remainingMs, MAX_NODE_TIMEOUT_MS);
  }

  call<Answer>(method: Method, request: object): Promise<Answer> {
    return call(this.client, method, request, this.metadata, Date.now() + this.remainingMs + PATIENCE_MS);
  }

  open<Message>(method: Method, request: object): Messages<Message> {
    return new Messages(this.client, method, request, this.metadata);
  }
}

/** Sends the requests of a client. */
export class Requests {
  readonly names = new Names();
  readonly #endpoints: Endpoints;
  readonly #discovery: Discovery;
  readonly #router: Router;
  readonly #budget: Budget;

  constructor(readonly settings: Settings) {
    this.#endpoints = new Endpoints(settings.nodes, settings.credentials);
    this.#discovery = new Discovery(this.#endpoints, settings.metadata);
    this.#router = new Router(this.#endpoints, settings);
    this.#budget = new Budget(settings.retriesPerTen);
  }

  /**
   * Runs a request until it succeeds, its time is over, the budget is spent, or repeating it would be wrong or
   * useless. A write has the same name in all its attempts; where the keyspace knows no names, a write whose outcome
   * is unknown is not repeated. The first attempt goes to the leader of the route, if that is known.
   */
  async run<Answer>(effect: Effect, request: (attempt: Attempt) => Promise<Answer>, route?: Route): Promise<Answer> {
    const deadline = performance.now() + this.settings.timeoutMs;
    this.#budget.earn();
    // What is never repeated needs no name.
    const taken = effect === "writes" && this.settings.retriesPerTen > 0 ? this.names.take() : undefined;
    let name = taken?.text;
    let doubt: KvorumError | undefined;
    const leader = route && this.#router.leader(route);
    try {
      for (let repetition = 0; ; repetition += 1) {
        const routing = route && (repetition === 0 ? { to: leader } : repetition === 1 ? { avoid: leader } : {});
        const answer = await this.#attempt(effect, deadline, name, request, routing);
        if (!(answer instanceof KvorumError)) return answer;
        if (name !== undefined && answer.code === NOT_STRONG) {
          this.names.noteRefusal();
          // A keyspace that refuses names has executed no attempt that had one.
          name = doubt = undefined;
          continue;
        }
        if (answer.executed === "unknown") doubt = answer;
        const wait = pauseMs(repetition);
        const inTime = performance.now() + wait < deadline;
        if (!(isWorthRepeating(answer, name !== undefined) && inTime && this.#budget.spend())) {
          // That the last attempt was not executed says nothing of one before.
          throw doubt ?? answer;
        }
        await sleep(wait);
      }
    } finally {
      this.names.release(taken);
    }
  }

  /** One attempt of a read, outside the retry budget. */
  readOnce<Answer>(request: (attempt: Attempt) => Promise<Answer>): Promise<Answer | KvorumError> {
    return this.#attempt("reads", performance.now() + this.settings.timeoutMs, undefined, request);
  }

  /** Routes around the leader if operations of a batch failed, which its call does not show. */
  noteBatch(route: Route | undefined, { results }: BatchResponse): void {
    const hasFailed = results.some(({ failure }) => failure && isTransient(failure.code));
    const leader = hasFailed && route && this.#router.leader(route);
    if (leader) this.#router.noteFailure(leader);
  }

  /** The addresses of the nodes that are asked. */
  get nodes(): string[] {
    return this.#endpoints.known.map(({ address }) => address);
  }

  close(): void {
    this.#router.close();
    this.#endpoints.close();
  }

  /** The answer of a node, or why there is none. */
  async #attempt<Answer>(
    effect: Effect,
    deadline: number,
    name: string | undefined,
    request: (attempt: Attempt) => Promise<Answer>,
    routing?: { to?: Endpoint; avoid?: Endpoint },
  ): Promise<Answer | KvorumError> {
    const remaining = Math.max(deadline - performance.now(), 1);
    // What may be asked again elsewhere does not leave all the time to a node that hangs.
    const elsewhere = (effect === "reads" || name !== undefined) && this.#endpoints.known.length > 1;
    const timeoutMs = Math.ceil(elsewhere ? remaining / 2 : remaining);
    const metadata = this.settings.metadata();
    if (name !== undefined) metadata.set("idempotency-key", name);
    let endpoint: Endpoint | undefined;
    try {
      endpoint = routing?.to ?? (await this.#endpoints.choose(timeoutMs, routing?.avoid));
      const answer = await request(new Attempt(endpoint.client, metadata, timeoutMs));
      endpoint.note(false);
      this.#discovery.refresh(endpoint);
      if (routing) this.#router.refresh(endpoint);
      return answer;
    } catch (failure) {
      if (failure instanceof KvorumError) return failure;
      if (!isServiceError(failure)) throw failure;
      const { error, blamed } = fromStatus(failure, effect);
      endpoint?.note(blamed);
      if (endpoint && isTransient(error.code)) this.#router.noteFailure(endpoint);
      return error;
    }
  }
}

function isServiceError(failure: unknown): failure is ServiceError {
  return failure instanceof Error && "details" in failure && "metadata" in failure;
}
