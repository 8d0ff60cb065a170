// Every request of the UI goes through here: one place for credentials, errors and time-outs.

import { ofText, visible } from "./bytes";

/** What is wrong, as the server says it (RFC 9457), or as this page noticed it. */
export class Failure extends Error {
  constructor(
    message: string,
    readonly status: number,
    readonly code: string,
    readonly executed: string,
  ) {
    super(message);
  }

  /** The node did not answer at all. */
  get isSilence(): boolean {
    return this.status === 0;
  }
}

/** The message of a failed change, with its outcome if that is unknown. */
export function explain(error: unknown): string {
  const message = visible((error as Error).message);
  const isUnknown = error instanceof Failure && error.executed !== "no";
  return isUnknown && !message.endsWith("unknown") ? `${message}; the outcome is unknown` : message;
}

const CREDENTIALS = "kvorum-credentials";
const PATIENCE_MS = 10_000;
/** The timeout for reading values, which may be long. */
const VALUE_TIMEOUT_MS = 60_000;

let credentials = sessionStorage.getItem(CREDENTIALS);
const refused = new Set<() => void>();

/** Sends the password of a user, or a token if none is named, with every request until the tab is closed. */
export function logIn(user: string, secret: string): void {
  const pair = String.fromCharCode(...ofText(`${user}:${secret}`));
  credentials = user ? `Basic ${btoa(pair)}` : `Bearer ${secret}`;
  sessionStorage.setItem(CREDENTIALS, credentials);
}

/** False if the browser logs in by itself, as with a client certificate. */
export function canLogOut(): boolean {
  return credentials !== null;
}

/** Forgets the credentials, and by reloading all that was read with them. */
export function logOut(): void {
  sessionStorage.removeItem(CREDENTIALS);
  location.reload();
}

/** Calls back when the server wants to know who asks. */
export function onRefused(call: () => void): () => void {
  refused.add(call);
  return () => refused.delete(call);
}

export interface Answer<T> {
  body: T;
  etag: string | null;
}

export type Method = "GET" | "PUT" | "POST" | "PATCH" | "DELETE";

export interface Request {
  method?: Method;
  headers?: Record<string, string>;
  body?: Uint8Array<ArrayBuffer>;
  signal?: AbortSignal | undefined;
  timeoutMs?: number;
}

/** Asks the node that served this page. Paths are relative to `/ui/`, so that a proxy may add a prefix. */
export async function ask<T>(path: string, request: Request = {}): Promise<Answer<T>> {
  const headers = withCredentials(request.headers);
  const patience = AbortSignal.timeout(request.timeoutMs ?? PATIENCE_MS);
  const signal = request.signal ? AbortSignal.any([request.signal, patience]) : patience;
  let response: Response;
  let text: string;
  try {
    const { method = "GET", body = null } = request;
    response = await fetch(`..${path}`, { method, headers, body, signal, cache: "no-store" });
    text = await response.text();
  } catch (error) {
    if (request.signal?.aborted) throw error;
    throw new Failure("the node does not answer", 0, "SILENCE", "unknown");
  }
  if (!response.ok) throw failureOf(response.status, text);
  return { body: parsed(text) as T, etag: response.headers.get("ETag") };
}

export function withCredentials(given?: Record<string, string>): Headers {
  const headers = new Headers(given);
  if (credentials) headers.set("Authorization", credentials);
  // The browser would ask for a password before this page can.
  headers.set("X-Requested-With", "XMLHttpRequest");
  return headers;
}

/** Reads a problem document. Status 401 also opens the login page. */
export function failureOf(status: number, text: string): Failure {
  if (status === 401) refused.forEach((call) => call());
  const { detail, code, executed } = (parsed(text) ?? {}) as Record<string, string | undefined>;
  return new Failure(detail ?? `the node answered ${status}`, status, code ?? "", executed ?? "unknown");
}

function parsed(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}

/** Reads a JSON document. */
export async function get<T>(path: string, signal?: AbortSignal): Promise<T> {
  return (await ask<T>(path, signal ? { signal } : {})).body;
}

/** Reads a value or a page of elements. Returns null if the key still has the `known` version. */
export async function getIfChanged<T>(path: string, known?: string, signal?: AbortSignal): Promise<T | null> {
  const headers: Record<string, string> = known ? { "If-None-Match": `"${known}"` } : {};
  try {
    return (await ask<T>(path, { headers, signal, timeoutMs: VALUE_TIMEOUT_MS })).body;
  } catch (error) {
    if (error instanceof Failure && error.status === 304) return null;
    throw error;
  }
}

/** Sends a change as JSON. */
export async function send<T>(method: Method, path: string, body?: unknown): Promise<T> {
  if (body === undefined) return (await ask<T>(path, { method })).body;
  const headers = { "Content-Type": "application/json" };
  return (await ask<T>(path, { method, headers, body: ofText(JSON.stringify(body)) })).body;
}

export type State = "alive" | "suspect" | "down";

export interface Pulse {
  reads_per_second: number;
  writes_per_second: number;
  failures_per_second: number;
  median_us: number;
  p99_us: number;
  keys: number;
  memory_bytes: number;
  cpu_percent: number;
  disk_bytes: number;
  disk_percent: number;
  started_s: number;
  serving: boolean;
  rebuilding_partitions: number;
}

export interface Node {
  id: number;
  name: string;
  host: string;
  resp_port: number;
  grpc_port: number;
  http_port: number;
  peer_port: number;
  gossip_port: number;
  /** The version and commit; empty if unknown. */
  build: string;
  region: string;
  up: boolean;
  state: State;
  pulse: Pulse | null;
  last_seen_s: number;
  leads: Record<string, number>;
  hint_keys: number;
  hint_bytes: number;
  dirty_slots: number;
}

export interface Problem {
  node: number;
  sentence: string;
  advice: string;
  command: string;
}

export interface Problems {
  node: number;
  build: string;
  last_backup_ms: number | null;
  replication_factor: number;
  problems: Problem[];
  partitions: PartitionHealth | null;
}

export interface PartitionHealth {
  total: number;
  unavailable: number;
  under_replicated: number;
  quorum_lost: number;
}

export interface Load {
  reads: number;
  writes: number;
  failures: number;
  median_us: number;
  p99_us: number;
}

export interface Sample {
  at_ms: number;
  nodes: Record<string, Load>;
}

export interface Keyspace {
  id: number;
  name: string;
  mode: "strong" | "eventual";
  read_consistency: string;
  write_consistency: string;
  partitions: number;
  replicas: number | null;
  replication_factor: number;
  /** Replicas per region; empty if they are spread evenly. */
  regions: Record<string, number>;
  leader_region: string | null;
  database: number | null;
  keys?: number;
}

export interface Partition {
  first_slot: number;
  last_slot: number;
  replicas: number[];
  leader: number | null;
}

export interface Layout {
  version: number;
  partitions: Partition[];
}

export interface Member {
  id: number;
  name: string;
  state: "joining" | "active" | "draining" | "evicted" | "removing" | "removed";
  up: boolean;
  region: string;
  zone: string;
  weight: number;
  replicas: number;
  vacant: boolean;
  max_feature_level: number;
  used_bytes: number;
}

export interface Move {
  keyspace: string;
  partition: number;
  from: number[];
  to: number[];
  stage: string;
  bytes: number;
  copied_bytes: number;
  blocked: string | null;
}

export interface ClusterStatus {
  voters: number[];
  leader: number | null;
  settled: boolean;
  waiting_for: string[];
  nodes: Member[];
  moves: Move[];
  advice: string[];
}

export interface Plan {
  notes: string[];
  moves: Move[];
}

/** Bytes in JSON: text where they are text, else base64. */
export interface KeyText {
  key?: string;
  key_base64?: string;
}

export type CollectionType = "hash" | "list" | "set" | "zset" | "stream";
export type ValueType = "string" | CollectionType;

/** Which fields it has depends on the type of its collection. */
export interface Element {
  field?: string;
  field_base64?: string;
  /** The whole length of a field that is cut. */
  field_length?: number;
  value?: string;
  value_base64?: string;
  /** The whole length of a value that is cut. */
  value_length?: number;
  index?: number;
  score?: string;
  id?: string;
  fields?: Element[];
}

/** A page of a collection. */
export interface Collection {
  type: CollectionType;
  version: string;
  expires_at_ms?: number;
  size: number;
  elements: Element[];
  cursor: string | null;
}

export interface Item extends KeyText {
  type: ValueType;
  value?: string;
  value_base64?: string;
  version: string;
  value_length: number;
  expires_at_ms?: number;
}

export interface Page {
  keys: Item[];
  cursor: string | null;
}

export interface Replica {
  node: number;
  found?: boolean;
  type?: ValueType;
  version?: string | null;
  value_length?: number;
  error?: string;
}

export interface RepairPeer {
  node: number;
  up: boolean;
  partitions: number;
  compared: number;
  differing: number;
  last_compared_s: number | null;
  last_clean_s: number | null;
  sessions: number;
  failures: number;
  last_failure: string;
  sent: number;
  received: number;
}

export interface RepairKeyspace {
  name: string;
  floor_age_s: number | null;
  tombstones: number;
  held_up_by: number[];
}

export interface Repair {
  events: RepairEvent[];
  node: number;
  clock: number;
  peers: RepairPeer[];
  keyspaces: RepairKeyspace[];
  last_scrub_s: number | null;
}

export interface RepairEvent {
  event: string;
  peer: number | null;
  chunk: number | null;
  keys: number;
  at_ms: number;
}

export interface HotKey extends KeyText {
  keyspace: string | null;
  per_second: number;
}

export interface SlowRequest {
  number: number;
  at_ms: number;
  keyspace: string | null;
  kind: string;
  key_start?: string;
  key_start_base64?: string;
  key_length: number;
  took_us: number;
  waited_us: number;
  client: string | null;
  error: string | null;
}

export interface SlowCommand {
  at_ms: number;
  client: string;
  client_name: string;
  command_base64: string[];
  keyspace: string;
  took_us: number;
}

export interface Encryption {
  keys: { former_bytes: number } | null;
}

export interface Activity {
  hot_keys: HotKey[];
  slow: SlowRequest[];
  slow_commands: SlowCommand[];
}

export interface LogLine {
  number: number;
  at_ms: number;
  level: "error" | "warn" | "info" | "debug" | "trace";
  text: string;
}

export interface Log {
  gap: boolean;
  lines: LogLine[];
  more: boolean;
  newest: number;
  started_ms: number;
}

export interface Caller {
  user: string | null;
  may_administer: boolean;
  may_change_users: boolean;
}

export interface User {
  name: string;
  roles: string[];
  disabled: boolean;
  logins: string[];
}

export interface Role {
  name: string;
  grants: { keyspaces: string; prefix: string; verbs: string[] }[];
}

export interface Users {
  node: number;
  file: string;
  digest: string;
  issues_tokens: boolean;
  users: User[];
  roles: Role[];
}

export interface Token {
  token: string;
  id: string;
  until_s: number;
}
