// What the server says about nodes, keyspaces and moves.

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
  verdict: { health: "good" | "warning" | "bad"; sentence: string };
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

export interface Encryption {
  keys: { former_bytes: number } | null;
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
  /** In bytes; absent for no limit. */
  max_size?: number;
  /** Absent if it never evicts. */
  eviction?: string;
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

/** What every page polls. */
export interface Cluster {
  nodes: Node[];
  gateways: Node[];
  health: Problems;
}

export function keyspacePath(name: string): string {
  return `/v1/keyspaces/${encodeURIComponent(name)}`;
}
