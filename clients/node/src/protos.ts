// The messages and methods of nodes, from the project's own .proto files, which the build copies beside this one.

import { join } from "node:path";

import type { MethodDefinition, ServiceDefinition } from "@grpc/grpc-js";
import { loadSync, type Options } from "@grpc/proto-loader";

/** A call that takes and gives one message of any kind. */
export type Method = MethodDefinition<object, object>;

/** A service of a .proto file. */
export function service(file: string, name: string, options: Options): ServiceDefinition {
  const definitions = loadSync(file, { ...options, includeDirs: [join(__dirname, "proto")] });
  return definitions[name] as ServiceDefinition;
}

const SHAPE: Options = { longs: String, defaults: true, oneofs: true };

const kv = service("kvorum/v1/kv.proto", "kvorum.v1.Kv", SHAPE);
const admin = service("kvorum/v1/admin.proto", "kvorum.v1.Admin", SHAPE);

/** The methods that the client calls. */
export const methods = {
  get: kv["Get"] as Method,
  put: kv["Put"] as Method,
  delete: kv["Delete"] as Method,
  batch: kv["Batch"] as Method,
  scan: kv["Scan"] as Method,
  txn: kv["Txn"] as Method,
  watch: kv["Watch"] as Method,
  status: admin["Status"] as Method,
  listNodes: admin["ListNodes"] as Method,
  listKeyspaces: admin["ListKeyspaces"] as Method,
  layout: admin["Layout"] as Method,
};

// What of the answers is used. Numbers of 64 bits arrive as text.

export interface GetResponse {
  found: boolean;
  value: Buffer;
  version: string;
  expiresAtMs: string;
  valueLength: number;
  type: string;
}

export interface WireItem extends Omit<GetResponse, "found"> {
  key: Buffer;
}

/** PutResponse, and DeleteResponse as well. */
export interface WrittenResponse {
  version: string;
  acked: number;
  wasLive: boolean;
}

/** Exactly one is there. */
export interface OperationResult {
  get?: GetResponse;
  put?: WrittenResponse;
  delete?: WrittenResponse;
  increment?: { value: string };
  expire?: { found: boolean };
  failure?: { code: string; executed: string; message: string };
}

export interface BatchResponse {
  results: OperationResult[];
}

export interface TxnResponse extends BatchResponse {
  succeeded: boolean;
}

export interface ScanResponse {
  items: WireItem[];
  cursor: string;
}

export interface WatchResponse {
  events: WireEvent[];
  cursor: string;
}

export interface WireEvent extends Omit<WireItem, "value" | "valueLength"> {
  kind: number;
  value?: Buffer;
  firstSlot: number;
  lastSlot: number;
}

export interface StatusResponse {
  nodeId: number;
  serving: boolean;
  startedS: string;
}

export interface ListKeyspacesResponse {
  keyspaces: { name: string; readConsistency: string }[];
}

export interface LayoutResponse {
  partitions: { firstSlot: number; lastSlot: number; leader: number }[];
}

export interface ListNodesResponse {
  nodes: { id: number; host: string; grpcPort: number; state: string; region: string }[];
}
