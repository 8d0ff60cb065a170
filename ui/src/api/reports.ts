// What each node reports about its requests and its log.

import type { KeyText } from "./keys";

export interface Activity {
  hot_keys: HotKey[];
  /** Older nodes do not report them. */
  big_keys?: BigKey[];
  slow: SlowRequest[];
  slow_commands: SlowCommand[];
}

export interface HotKey extends KeyText {
  keyspace: string | null;
  per_second: number;
}

/** The beginning of a key; absent if the user may not list it. */
export interface KeyStart {
  keyspace: string | null;
  key_start?: string;
  key_start_base64?: string;
  key_length: number;
}

export interface BigKey extends KeyText {
  keyspace: string | null;
  /** The most that one request or reply has moved. */
  bytes: number;
}

export interface SlowRequest extends KeyStart {
  number: number;
  at_ms: number;
  kind: string;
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

export interface Log {
  gap: boolean;
  lines: LogLine[];
  more: boolean;
  newest: number;
  started_ms: number;
}

export interface LogLine {
  number: number;
  at_ms: number;
  level: "error" | "warn" | "info" | "debug" | "trace";
  text: string;
}
