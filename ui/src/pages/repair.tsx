// How the copies of eventual keyspaces are kept equal.

import { useState } from "preact/hooks";

import { useCaller } from "../access";
import type { Node } from "../api/cluster";
import { get, send } from "../api/http";
import { pathWith } from "../api/path";
import type { Repair, RepairEvent, RepairKeyspace, RepairPeer, RepairStart } from "../api/repair";
import { Failed, useChange } from "../change";
import { ago, capitalized, count, exact, many, size, span, time } from "../format";
import { Loaded } from "../loaded";
import { Dot, Empty, type Health } from "../parts";
import { useQuery } from "../query";
import { type Column, Table } from "../table";

const CHUNKS = 16;

const SAYS: Record<string, string> = {
  round_began: "started a round",
  round_ended: "compared",
  no_peers: "no reachable peers",
  repair_began: "started a repair",
  mismatch: "found a mismatch",
  repair_ended: "repaired",
  failed: "comparison failed",
};

const TONES: Record<Repair["verdict"]["state"], Health> = {
  in_sync: "good",
  comparing: "unknown",
  nothing: "unknown",
  differing: "warning",
  incomplete: "warning",
  restarted: "warning",
};

export function RepairPage({ nodes }: { nodes: Node[] }) {
  const [start, setStart] = useState<RepairStart>();
  const path = pathWith("/v1/repair", {}, { since: start?.clock, started_ms: start?.started_ms });
  const query = useQuery(["repair", path], 2000, (signal) => get<Repair>(path, signal));
  const change = useChange();
  const compare = () => change.run(async () => setStart(await send<RepairStart>("POST", "/v1/repair")));
  return (
    <>
      <div class="heading">
        <h1>Repair</h1>
        {useCaller().may_administer && <button type="button" class="primary" onClick={compare}>Compare now</button>}
      </div>
      <p class="muted">
        Anti-entropy: this node compares its replicas of eventual keyspaces with its peers and
        repairs differences automatically. Strong keyspaces do not need it.
      </p>
      <Failed change={change} />
      <Loaded query={query} what="the repair status">{(repair) => <Status repair={repair} nodes={nodes} />}</Loaded>
    </>
  );
}

function Status({ repair, nodes }: { repair: Repair; nodes: Node[] }) {
  const { events, verdict } = repair;
  const name = (id: number) => nodes.find((node) => node.id === id)?.name ?? `node ${id}`;
  return (
    <>
      <div class={`notice ${TONES[verdict.state]}`} role="status">
        {verdict.state === "comparing" && <progress max={Math.max(verdict.total, 1)} value={verdict.compared} aria-label="Compared" />}
        {capitalized(verdict.sentence)}.
      </div>
      {repair.peers.length > 0 && (
        <Table label="Comparisons" columns={pairs(name, nodes)} rows={repair.peers} id={(peer) => peer.node} />
      )}
      <h2>Tombstones</h2>
      {repair.keyspaces.length > 0 ? (
        <Table label="Tombstones" columns={floors(name)} rows={repair.keyspaces} id={(one) => one.name} />
      ) : (
        <Empty>This node holds no eventual keyspace.</Empty>
      )}
      <div class="halves">
        <section>
          <h2>By chunk, since {time(repair.events_since_ms)}</h2>
          <p class="muted">Keys are divided by hash into {CHUNKS} chunks. A chunk is marked if replicas differed in one of its keys.</p>
          <Chunks events={events} inSync={verdict.state === "in_sync"} />
        </section>
        <section>
          <h2>Events</h2>
          {events.length === 0 && <Empty>No events.</Empty>}
          <ol class="events">
            {events.slice(0, 12).map((event, at) => (
              <li key={`${event.at_ms} ${at}`}>
                <time>{time(event.at_ms)}</time>
                <span>
                  {SAYS[event.event] ?? event.event}
                  {event.peer !== null && ` with ${name(event.peer)}`}
                  {event.keys > 0 && `, ${many(event.keys, "key")}`}
                  {event.chunk !== null && `, chunk ${event.chunk}`}
                </span>
              </li>
            ))}
          </ol>
        </section>
      </div>
    </>
  );
}

function pairs(name: (id: number) => string, nodes: Node[]): Column<RepairPeer>[] {
  const waiting = (peer: RepairPeer) => nodes.find((node) => node.id === peer.node);
  return [
    {
      name: "Peer",
      cell: (peer) => (
        <span class="status">
          <Dot health={!peer.up ? "bad" : peer.differing > 0 ? "warning" : peer.last_clean_s === null ? "unknown" : "good"} />
          {name(peer.node)}
        </span>
      ),
    },
    { name: "Shared partitions", figure: true, cell: (peer) => peer.partitions },
    { name: "Differing", figure: true, cell: (peer) => peer.differing },
    { name: "Last in sync", figure: true, cell: (peer) => (peer.last_clean_s === null ? "not yet" : `${span(peer.last_clean_s)} ago`) },
    { name: "Sent", figure: true, cell: (peer) => count(peer.sent) },
    { name: "Received", figure: true, cell: (peer) => count(peer.received) },
    {
      name: "Pending hints",
      figure: true,
      cell: (peer) => {
        const node = waiting(peer);
        if (!node || (node.hint_keys === 0 && node.dirty_slots === 0)) return "–";
        return `${many(node.hint_keys, "key")}, ${size(node.hint_bytes)}`;
      },
    },
    { name: "Failed", figure: true, cell: (peer) => <span title={peer.last_failure}>{peer.failures}</span> },
  ];
}

function floors(name: (id: number) => string): Column<RepairKeyspace>[] {
  return [
    { name: "Keyspace", cell: (one) => one.name },
    { name: "Tombstones", figure: true, cell: (one) => exact(one.tombstones) },
    {
      name: "GC horizon",
      figure: true,
      cell: (one) => (one.floor_age_s === null ? "not yet" : `${span(one.floor_age_s)} ago`),
    },
    {
      name: "Blocked by",
      cell: (one) => (one.held_up_by.length > 0 ? one.held_up_by.map(name).join(", ") : "nobody"),
    },
  ];
}

/** The sixteen parts of a keyspace by which programs of a3.store know it. */
function Chunks({ events, inSync }: { events: RepairEvent[]; inSync: boolean }) {
  const tiles = Array.from({ length: CHUNKS }, (_, chunk) => {
    const about = events.filter((event) => event.chunk === chunk);
    // The newest comes first.
    const differed = about.find((event) => event.event === "mismatch");
    const keys = about.reduce((sum, event) => sum + (event.event === "repair_ended" ? event.keys : 0), 0);
    return { chunk, keys, differed };
  });
  return (
    <ol class="chunks">
      {tiles.map(({ chunk, keys, differed }) => (
        <li key={chunk} class={differed ? "warning" : inSync ? "good" : "unknown"} title={differed ? `differed ${ago(differed.at_ms)}` : "no difference was found"}>
          <b>{chunk}</b>
          <span>{differed ? (keys > 0 ? many(keys, "key") : "differed") : inSync ? "equal" : "unknown"}</span>
        </li>
      ))}
    </ol>
  );
}
