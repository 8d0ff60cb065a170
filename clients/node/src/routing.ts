// Leader routing: which endpoint leads the partition of a key.
//
// Any node forwards any request, so a missing or stale routing table costs one hop and nothing else. The table is
// refreshed in the background, from an endpoint that has just answered.

import { call } from "./call";
import type { Endpoint, Endpoints } from "./endpoints";
import type { Settings } from "./options";
import { type LayoutResponse, type ListKeyspacesResponse, type Method, methods, type StatusResponse } from "./protos";
import { SLOTS, slotOf } from "./slot";
import { bytes, type Data } from "./values";

/** The age at which a table that is in use is refreshed. */
const MAX_AGE_MS = 5000;
/** The same after a failure, and after the first refresh. */
const MIN_AGE_MS = 1000;
/** The timeout of each call of a refresh. */
const TIMEOUT_MS = 1000;

/** What a request is routed by. */
export interface Route {
  slot: number;
  /** It reads at the keyspace's default level, which any replica may be able to serve. */
  isDefaultRead: boolean;
}

/** The route of a write or a transaction. */
export function routeToLeader(key: Data): Route {
  return { slot: slotOf(bytes(key)), isDefaultRead: false };
}

/** The route of a read; none if any replica serves its level. */
export function routeOfRead(key: Data, { consistency }: Settings["reads"]): Route | undefined {
  if (consistency === "CONSISTENCY_FOLLOWER" || consistency === "CONSISTENCY_STALE") return undefined;
  return { slot: slotOf(bytes(key)), isDefaultRead: consistency === undefined };
}

/** The routing table of a keyspace and its refresh. */
export class Router {
  /** The id of each slot's leader, or zero. An eventual keyspace has no leaders. */
  #leaders: Uint32Array | undefined;
  /** The node behind each endpoint that serves. */
  readonly #nodeIds = new WeakMap<Endpoint, number>();
  #defaultReadNeedsLeader = false;
  #hasTraffic = false;
  /** The table is likely to be stale or incomplete. */
  #isSuspect = false;
  #refreshedAt = -Infinity;
  /** What cancels each call under way. */
  readonly #calls = new Set<AbortController>();

  constructor(
    readonly endpoints: Endpoints,
    readonly settings: Settings,
  ) {}

  /** The endpoint of the leader, if that is known and ready. */
  leader({ slot, isDefaultRead }: Route): Endpoint | undefined {
    const leader = this.#leaders?.[slot];
    if (!leader || (isDefaultRead && !this.#defaultReadNeedsLeader)) return undefined;
    return this.endpoints.known.find((one) => this.#nodeIds.get(one) === leader && one.isReady());
  }

  /** Routes nothing to an endpoint until it has identified itself again. */
  noteFailure(endpoint: Endpoint): void {
    this.#nodeIds.delete(endpoint);
    this.#isSuspect = true;
  }

  /** Starts a refresh from an endpoint that has just answered, if one is due. */
  refresh(source: Endpoint, now = performance.now()): void {
    // A client that makes a single request has no use for a table.
    const hadTraffic = this.#hasTraffic;
    this.#hasTraffic = true;
    const age = this.#isSuspect ? MIN_AGE_MS : MAX_AGE_MS;
    if (!hadTraffic || now < this.#refreshedAt + age || this.endpoints.known.length === 1) return;
    // The first refresh comes before discovery has ended and all connections are made.
    this.#isSuspect = this.#refreshedAt === -Infinity;
    this.#refreshedAt = now;
    void this.#fetchLayout(source);
    void this.#fetchKeyspace(source);
    for (const endpoint of this.endpoints.known) {
      // The source is asked again because the node behind an address can change.
      if (endpoint === source || !this.#nodeIds.has(endpoint)) void this.#identify(endpoint);
    }
  }

  close(): void {
    for (const one of this.#calls) one.abort();
  }

  async #fetchLayout(source: Endpoint): Promise<void> {
    const layout = await this.#ask<LayoutResponse>(source, methods.layout, { keyspace: this.settings.keyspace });
    const led = layout?.partitions.filter(({ leader }) => leader !== 0) ?? [];
    this.#leaders = led.length > 0 ? new Uint32Array(SLOTS) : undefined;
    for (const { firstSlot, lastSlot, leader } of led) this.#leaders?.fill(leader, firstSlot, lastSlot + 1);
  }

  async #fetchKeyspace(source: Endpoint): Promise<void> {
    const list = await this.#ask<ListKeyspacesResponse>(source, methods.listKeyspaces);
    const keyspace = list?.keyspaces.find(({ name }) => name === (this.settings.keyspace || "default"));
    this.#defaultReadNeedsLeader = keyspace !== undefined && !/^(follower|stale)/.test(keyspace.readConsistency);
  }

  async #identify(endpoint: Endpoint): Promise<void> {
    const status = await this.#ask<StatusResponse>(endpoint, methods.status);
    if (status?.serving) this.#nodeIds.set(endpoint, status.nodeId);
    else this.#nodeIds.delete(endpoint);
  }

  /** The response of a call, or nothing if it fails. */
  async #ask<Answer>(endpoint: Endpoint, method: Method, request: object = {}): Promise<Answer | undefined> {
    // Only requests make connections: one that is being made keeps the program running.
    if (!endpoint.isConnected()) return undefined;
    const cancel = new AbortController();
    this.#calls.add(cancel);
    try {
      const deadline = Date.now() + TIMEOUT_MS;
      return await call<Answer>(endpoint.client, method, request, this.settings.metadata(), deadline, cancel.signal);
    } catch {
      return undefined;
    } finally {
      this.#calls.delete(cancel);
    }
  }
}
