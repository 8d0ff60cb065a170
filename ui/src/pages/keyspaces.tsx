// The keyspaces, and what they promise.

import { type Keyspace, get } from "../api";
import { exact } from "../format";
import { type Column, Table, Trouble } from "../parts";
import { usePoll } from "../poll";
import { to } from "../route";

const MEANINGS = {
  strong: "Linearizable: one order of all writes. Supports conditions, counters and transactions.",
  eventual: "Leaderless: any quorum accepts a write, and the last write wins. Never waits for an election.",
};

/** Counting asks every partition, so it is done seldom. */
const COUNT_EVERY_MS = 10_000;

export function Keyspaces({ keyspaces }: { keyspaces: Keyspace[] }) {
  const names = keyspaces.map((one) => one.name);
  const { data: counts, failure } = usePoll(`counts ${names.join("/")}`, COUNT_EVERY_MS, async (signal) => {
    const counted = await Promise.all(
      names.map((name) => get<Keyspace>(`/v1/keyspaces/${encodeURIComponent(name)}`, signal)),
    );
    return new Map(counted.map((one) => [one.name, one.keys]));
  });
  const columns: Column<Keyspace>[] = [
    { name: "Keyspace", cell: (one) => <a href={to("keys", { ks: one.name })}>{one.name}</a> },
    {
      name: "Mode",
      cell: (one) => (
        <>
          {one.mode}
          <small>{MEANINGS[one.mode]}</small>
        </>
      ),
    },
    { name: "Keys", figure: true, cell: (one) => exactly(counts?.get(one.name)) },
    { name: "Replicas", figure: true, cell: (one) => one.replicas ?? "–" },
    { name: "Partitions", figure: true, cell: (one) => one.partitions },
    { name: "Reads", cell: (one) => <code>{one.read_consistency}</code> },
    { name: "Writes", cell: (one) => <code>{one.write_consistency}</code> },
  ];
  return (
    <>
      <h1>Keyspaces</h1>
      <Trouble failure={failure} />
      <Table label="Keyspaces" columns={columns} rows={keyspaces} id={(one) => one.id} />
    </>
  );
}

function exactly(keys: number | undefined): string {
  return keys === undefined ? "…" : exact(keys);
}
