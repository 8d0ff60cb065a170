// What a client needs to know.

import { ChannelCredentials, Metadata } from "@grpc/grpc-js";

import { invalid } from "./error";

const DEFAULT_TIMEOUT_MS = 2000;
const LONGEST_TIMEOUT_MS = 600_000;
const DEFAULT_RETRIES_PER_TEN = 2;

/**
 * What an answer must promise. In an eventual keyspace how many replicas must answer a read or acknowledge a
 * write: `one`, `quorum` or `all`, or `local_one` or `local_quorum` of those in the region of `nodes`. In a strong
 * one how a read is made: `lease`, `safe`, `follower`, or `stale:MILLISECONDS`.
 */
export type Consistency =
  | "one"
  | "quorum"
  | "all"
  | "local_one"
  | "local_quorum"
  | "lease"
  | "safe"
  | "follower"
  | `stale:${number}`;

/** Which servers are trusted, and who the client is: the contents of PEM files. */
export interface Tls {
  /** The authorities of the cluster; those that Node.js trusts unless set. */
  ca?: string | Buffer;
  /** The client's own certificate. */
  cert?: string | Buffer;
  /** The key of that certificate. */
  key?: string | Buffer;
}

/** Options of a client. */
export interface Options {
  /** gRPC addresses, `host:port`. One is enough to find the others of its region; several survive the loss of one. */
  nodes: readonly string[];
  /** `default` unless set. */
  keyspace?: string;
  /** Makes connections by TLS; `true` trusts whom Node.js trusts. */
  tls?: Tls | boolean;
  /** A token (`kvorum token issue`), or what gives one for each request, because tokens end. */
  token?: string | (() => string);
  /** A user and its password, instead of a token. */
  user?: string;
  password?: string;
  /** What answers must promise; the keyspace's default unless set. What says how to read says nothing of writes. */
  consistency?: Consistency;
  /** How long a request may take, repetitions included: up to 600 000 ms, 2000 ms unless set. */
  timeoutMs?: number;
  /** How many requests in ten may be repeated over the long run: 2 unless set; zero turns repeating off. */
  retriesPerTen?: number;
}

/** Options that were checked and have everything. */
export interface Settings {
  nodes: readonly string[];
  keyspace: string;
  credentials: ChannelCredentials;
  /** What every call carries. */
  metadata: () => Metadata;
  reads: { consistency?: string; maxStaleMs?: number };
  writes: { consistency?: string };
  timeoutMs: number;
  retriesPerTen: number;
}

/** Checks what can be checked without a connection. */
export function settings(options: Options): Settings {
  const { nodes, timeoutMs = DEFAULT_TIMEOUT_MS, retriesPerTen = DEFAULT_RETRIES_PER_TEN } = options;
  if (nodes.length === 0) throw invalid("a client needs the address of at least one node");
  for (const address of nodes) {
    if (!/^(\[[\da-f:.]+\]|[^\s:/]+):\d+$/i.test(address)) {
      throw invalid(`${JSON.stringify(address)} is no address of a node: expected host:port, such as 127.0.0.1:50051`);
    }
  }
  if (!(timeoutMs >= 1 && timeoutMs <= LONGEST_TIMEOUT_MS)) {
    throw invalid(`timeoutMs is ${timeoutMs}: it lies between 1 and ${LONGEST_TIMEOUT_MS}`);
  }
  if (!(Number.isInteger(retriesPerTen) && retriesPerTen >= 0)) {
    throw invalid(`retriesPerTen is ${retriesPerTen}: it is a whole number, and not negative`);
  }
  return {
    nodes,
    keyspace: options.keyspace ?? "default",
    credentials: credentials(options.tls),
    metadata: authorization(options),
    ...levels(options.consistency),
    timeoutMs,
    retriesPerTen,
  };
}

function credentials(tls: Tls | boolean | undefined): ChannelCredentials {
  if (!tls) return ChannelCredentials.createInsecure();
  const { ca, cert, key } = tls === true ? {} : tls;
  const bytes = (pem: string | Buffer | undefined) => (pem === undefined ? null : Buffer.from(pem));
  return ChannelCredentials.createSsl(bytes(ca), bytes(key), bytes(cert));
}

function authorization({ token, user, password }: Options): () => Metadata {
  const show = (text: () => string) => () => {
    const metadata = new Metadata();
    metadata.set("authorization", text());
    return metadata;
  };
  if (token !== undefined) {
    return show(() => `Bearer ${(typeof token === "string" ? token : token()).trim()}`);
  }
  if (user !== undefined) {
    const basic = `Basic ${Buffer.from(`${user}:${password ?? ""}`).toString("base64")}`;
    return show(() => basic);
  }
  return () => new Metadata();
}

function levels(consistency: Consistency | undefined): Pick<Settings, "reads" | "writes"> {
  if (consistency === undefined) return { reads: {}, writes: {} };
  const age = /^stale:(\d{1,9})$/.exec(consistency)?.[1];
  if (age !== undefined) return { reads: { consistency: "CONSISTENCY_STALE", maxStaleMs: Number(age) }, writes: {} };
  const level = { consistency: `CONSISTENCY_${consistency.toUpperCase()}` };
  if (["one", "quorum", "all", "local_one", "local_quorum"].includes(consistency)) {
    return { reads: level, writes: level };
  }
  if (["lease", "safe", "follower"].includes(consistency)) return { reads: level, writes: {} };
  const known = "one, quorum, all, local_one, local_quorum, lease, safe, follower and stale:MILLISECONDS";
  throw invalid(`${JSON.stringify(consistency)} is no consistency: there are ${known}`);
}
