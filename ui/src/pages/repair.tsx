// How the copies of eventual keyspaces are kept equal.

import { useState } from "preact/hooks";

import { type Node, type Repair, type RepairEvent, type RepairKeyspace, type RepairPeer, ask, get } from "../api";
import { ago, count, exact, many, size, span, time } from "../format";
import { type Column, Dot, Empty, Table, Trouble } from "../parts";
import { usePoll } from "../poll";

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

export function RepairPage({ nodes }: { nodes: Node[] }) {
  const [since, setSince] = useState(0);
  const [problem, setProblem] = useState<string>();
  const { data: repair, failure } = usePoll(`repair ${since}`, 2000, (signal) =>
    get<Repair>(`/v1/repair?since=${since}`, signal),
  );
  const events = repair?.events;
  const compare = async () => {
    try {
      const { body } = await ask<{ clock: number }>("/v1/repair", { method: "POST" });
      setSince(body.clock);
      setProblem(undefined);
    } catch (error) {
      setProblem((error as Error).message);
    }
  };
  const own = nodes.find((node) => node.id === repair?.node);
  const name = (id: number) => nodes.find((node) => node.id === id)?.name ?? `node ${id}`;
  return (
    <>
      <div class="heading">
        <h1>Repair</h1>
        <button type="button" class="primary" onClick={compare}>
          Compare now
        </button>
      </div>
      <p class="muted">
        Anti-entropy: {own?.name ?? "this node"} compares its replicas of eventual keyspaces with its peers and
        repairs differences automatically. Strong keyspaces do not need it.
      </p>
      {problem && <p class="notice bad" role="alert">{problem}</p>}
      <Trouble failure={failure} />
      {repair && since > 0 && <Progress repair={repair} />}
      {repair && repair.peers.length > 0 && (
        <Table label="Comparisons" columns={pairs(name, nodes)} rows={repair.peers} id={(peer) => peer.node} />
      )}
      {repair?.peers.length === 0 && <Empty>Nothing has been compared since this node started.</Empty>}
      <h2>Tombstones</h2>
      {repair && repair.keyspaces.length > 0 ? (
        <Table label="Tombstones" columns={floors(name)} rows={repair.keyspaces} id={(one) => one.name} />
      ) : (
        <Empty>There is no eventual keyspace.</Empty>
      )}
      <div class="halves">
        <section>
          <h2>Last 15 minutes, by chunk</h2>
          <p class="muted">Keys are divided by hash into {CHUNKS} chunks. A chunk is marked if replicas differed in one of its keys.</p>
          <Chunks events={events ?? []} />
        </section>
        <section>
          <h2>Events</h2>
          {events?.length === 0 && <Empty>No events.</Empty>}
          <ol class="events">
            {(events ?? []).slice(0, 12).map((event, at) => (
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

function Progress({ repair }: { repair: Repair }) {
  const reachable = repair.peers.filter((peer) => peer.up);
  const all = reachable.reduce((sum, peer) => sum + peer.partitions, 0);
  const compared = reachable.reduce((sum, peer) => sum + peer.compared, 0);
  const differing = reachable.reduce((sum, peer) => sum + peer.differing, 0);
  const done = compared >= all;
  return (
    <div class="notice" role="status">
      <progress max={Math.max(all, 1)} value={compared} aria-label="Compared" />
      {done && differing === 0
        ? `Compared all ${exact(all)} replicas: they are in sync.`
        : `Compared ${exact(compared)} of ${exact(all)} replicas; ${differing === 0 ? "none differs" : `${many(differing, "differs", "differ")}`} so far.`}
    </div>
  );
}

function pairs(name: (id: number) => string, nodes: Node[]): Column<RepairPeer>[] {
  const waiting = (peer: RepairPeer) => nodes.find((node) => node.id === peer.node);
  return [
    {
      name: "Peer",
      cell: (peer) => (
        <span class="status">
          <Dot health={!peer.up ? "bad" : peer.differing > 0 ? "warning" : "good"} />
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
function Chunks({ events }: { events: RepairEvent[] }) {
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
        <li key={chunk} class={differed ? "warning" : "good"} title={differed ? `differed ${ago(differed.at_ms)}` : "no difference"}>
          <b>{chunk}</b>
          <span>{!differed ? "equal" : keys > 0 ? many(keys, "key") : "differed"}</span>
        </li>
      ))}
    </ol>
  );
}
