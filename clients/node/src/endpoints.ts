// The nodes that a client knows, and which of them to ask next.

import { type ChannelCredentials, type ChannelOptions, Client, connectivityState, Metadata } from "@grpc/grpc-js";

import { call } from "./call";
import { detailsOf, invalid, unreachable } from "./error";
import { methods } from "./protos";

/** How long a node that failed is left alone while others are there; twice as long each time it fails again. */
const REST_MS = 1000;
const LONGEST_REST_MS = 8000;

export const CHANNEL_OPTIONS: ChannelOptions = {
  // A connection whose other end is frozen is given up after these two together.
  "grpc.keepalive_time_ms": 5000,
  "grpc.keepalive_timeout_ms": 3000,
  // A node that is back should not wait for long.
  "grpc.initial_reconnect_backoff_ms": 100,
  "grpc.max_reconnect_backoff_ms": 1000,
  "grpc.service_config_disable_resolution": 1,
  // A batch may hold many values.
  "grpc.max_receive_message_length": 1 << 30,
};

/** One node, by its address. Its connection is made when it is first needed, and made again when it is lost. */
export class Endpoint {
  readonly client: Client;
  #failures = 0;
  #restsUntil = 0;

  constructor(
    readonly address: string,
    credentials: ChannelCredentials,
  ) {
    this.client = new Client(address, credentials, CHANNEL_OPTIONS);
  }

  /** Whether a request can leave at once. If not, a connection is made meanwhile. */
  isReady(): boolean {
    return !this.rests() && this.client.getChannel().getConnectivityState(true) === connectivityState.READY;
  }

  /** Like `isReady`, without making a connection. */
  isConnected(): boolean {
    return !this.rests() && this.client.getChannel().getConnectivityState(false) === connectivityState.READY;
  }

  rests(): boolean {
    return performance.now() < this.#restsUntil;
  }

  /** Notes how an attempt ended. Those that fail together count once. */
  note(failed: boolean): void {
    if (failed && this.rests()) return;
    this.#restsUntil = failed ? performance.now() + Math.min(REST_MS * 2 ** this.#failures, LONGEST_REST_MS) : 0;
    this.#failures = failed ? this.#failures + 1 : 0;
  }

  /**
   * Waits for a connection. Only what has one is sent, so that a request that found none is known not to have been
   * executed.
   */
  async connect(withinMs: number): Promise<void> {
    const channel = this.client.getChannel();
    const end = Date.now() + withinMs;
    for (;;) {
      const state = channel.getConnectivityState(true);
      if (state === connectivityState.READY) return;
      const { SHUTDOWN, TRANSIENT_FAILURE } = connectivityState;
      if (state === SHUTDOWN || state === TRANSIENT_FAILURE) throw unreachable(await this.#whyNot());
      await new Promise<void>((resolve, reject) => {
        const late = unreachable(`cannot connect to ${this.address}: no answer`);
        channel.watchConnectivityState(state, end, (error) => (error ? reject(late) : resolve()));
      });
    }
  }

  /** Why there is no connection. Only a call is told, at once; it leaves no trace if there is a connection by now. */
  async #whyNot(): Promise<string> {
    const refused = call(this.client, methods.status, {}, new Metadata(), Date.now() + REST_MS);
    const details = await refused.then(() => "it was lost", detailsOf);
    const why = details.replace(/^No connection established\. Last error: (Error: )?|\. Resolution note: $/g, "");
    return `cannot connect to ${this.address}: ${why}`;
  }
}

/** All nodes of a client: those it was given, and those that it has learned of. */
export class Endpoints {
  readonly #given: readonly Endpoint[];
  #learned: readonly Endpoint[] = [];
  #closed = false;
  /** Begins anywhere, so that many short-lived clients do not all ask the same node. */
  #turn = Math.floor(Math.random() * 1024);

  constructor(
    addresses: readonly string[],
    readonly credentials: ChannelCredentials,
  ) {
    this.#given = [...new Set(addresses)].map((address) => new Endpoint(address, credentials));
  }

  /**
   * The next node in turn that is ready; if none is, the one that is connected first. Those that the client was given
   * are asked until it has learned of all, and when none of these is well. The one to `avoid` is taken only if no other
   * is ready.
   */
  async choose(withinMs: number, avoid?: Endpoint): Promise<Endpoint> {
    if (this.#closed) throw invalid("the client is closed");
    this.#turn += 1;
    const all = [...this.#inTurn(this.#learned), ...this.#inTurn(this.#given)];
    const ready = all.find((one) => one !== avoid && one.isReady());
    if (ready) return ready;
    const rested = all.filter((one) => !one.rests());
    const connecting = (rested.length > 0 ? rested : all).map(async (one) => {
      await one.connect(withinMs);
      return one;
    });
    return Promise.any(connecting).catch(({ errors }: AggregateError) => {
      throw errors[0];
    });
  }

  /** The nodes of the cluster, as far as they are known. */
  get known(): readonly Endpoint[] {
    return this.#learned.length > 0 ? this.#learned : this.#given;
  }

  isGiven(endpoint: Endpoint): boolean {
    return this.#given.includes(endpoint);
  }

  /** The node at an address: the one that is known, or a new one that `learn` may keep. */
  at(address: string): Endpoint {
    const known = [...this.#given, ...this.#learned].find((one) => one.address === address);
    return known ?? new Endpoint(address, this.credentials);
  }

  /** From now on these are the nodes of the cluster. */
  learn(nodes: readonly Endpoint[]): void {
    const former = this.#learned;
    this.#learned = this.#closed ? [] : nodes;
    this.release([...former, ...nodes]);
  }

  /** Closes the connections of those that are none of the client's nodes. */
  release(endpoints: readonly Endpoint[]): void {
    const kept = this.#closed ? [] : [...this.#given, ...this.#learned];
    for (const one of endpoints) if (!kept.includes(one)) one.client.close();
  }

  close(): void {
    this.#closed = true;
    this.release([...this.#given, ...this.#learned]);
  }

  #inTurn(endpoints: readonly Endpoint[]): Endpoint[] {
    const first = this.#turn % (endpoints.length || 1);
    return [...endpoints.slice(first), ...endpoints.slice(0, first)];
  }
}
