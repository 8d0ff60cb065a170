// What the server says about anti-entropy.

export interface Repair {
  verdict: {
    state: "in_sync" | "comparing" | "differing" | "incomplete" | "restarted" | "nothing";
    sentence: string;
    compared: number;
    total: number;
  };
  /** The events are complete from this time on. */
  events_since_ms: number;
  events: RepairEvent[];
  node: number;
  clock: number;
  peers: RepairPeer[];
  keyspaces: RepairKeyspace[];
  last_scrub_s: number | null;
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

export interface RepairEvent {
  event: string;
  peer: number | null;
  chunk: number | null;
  keys: number;
  at_ms: number;
}

/** Identifies a comparison that was asked for. */
export interface RepairStart {
  clock: number;
  started_ms: number;
}
