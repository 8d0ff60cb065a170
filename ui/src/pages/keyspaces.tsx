// The keyspaces, and what they promise.

import { useState } from "preact/hooks";

import { type Keyspace, get } from "../api";
import { Accepted } from "../confirm";
import { exact } from "../format";
import { type Column, Table, Trouble } from "../parts";
import { usePoll } from "../poll";
import { formatRegions } from "../regions";
import { to } from "../route";
import { Alter, Create, Drop, Split, pathOf } from "./keyspace";

const MEANINGS = {
  strong: "Linearizable: one order of all writes. Supports conditions, counters and transactions.",
  eventual: "Leaderless: any quorum accepts a write, and the last write wins. Never waits for an election.",
};

const REGIONS: Column<Keyspace> = {
  name: "Regions",
  cell: (one) => (
    <>
      {formatRegions(one.regions) || "any"}
      {one.leader_region && <small>leaders in {one.leader_region}</small>}
    </>
  ),
};

/** Counting asks every partition, so it is done seldom. */
const COUNT_EVERY_MS = 10_000;

export function Keyspaces({ keyspaces, admin, onChange }: { keyspaces: Keyspace[]; admin: boolean; onChange: () => void }) {
  const [open, setOpen] = useState<"new" | { Dialog: typeof Alter; keyspace: Keyspace }>();
  const [accepted, setAccepted] = useState<string>();
  const names = keyspaces.map((one) => one.name);
  const { data: counts, failure } = usePoll(`counts ${names.join("/")}`, COUNT_EVERY_MS, async (signal) => {
    const counted = await Promise.all(names.map((name) => get<Keyspace>(pathOf(name), signal)));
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
    ...(keyspaces.some((one) => formatRegions(one.regions) || one.leader_region) ? [REGIONS] : []),
    { name: "Partitions", figure: true, cell: (one) => one.partitions },
    { name: "Database", figure: true, cell: (one) => one.database ?? "–" },
    { name: "Reads", cell: (one) => <code>{one.read_consistency}</code> },
    { name: "Writes", cell: (one) => <code>{one.write_consistency}</code> },
  ];
  if (admin) {
    const cell = (keyspace: Keyspace) => Object.entries(keyspace.database === 0 ? { Alter, Split } : { Alter, Split, Drop }).map(([action, Dialog]) => (
      <button key={action} type="button" class="quiet" aria-label={`${action} ${keyspace.name}`} onClick={() => setOpen({ Dialog, keyspace })}>
        {action} …
      </button>
    ));
    columns.push({ name: "Actions", figure: true, cell });
  }
  const outcomes = {
    onClose: () => setOpen(undefined),
    onDone: (title: string) => {
      setAccepted(title);
      onChange();
    },
  };
  return (
    <>
      <div class="heading">
        <h1>Keyspaces</h1>
        {admin && <button type="button" onClick={() => setOpen("new")}>New keyspace</button>}
      </div>
      <Accepted title={accepted} />
      <Trouble failure={failure} />
      <Table label="Keyspaces" columns={columns} rows={keyspaces} id={(one) => one.id} />
      {open === "new" ? <Create {...outcomes} /> : open && <open.Dialog keyspace={open.keyspace} {...outcomes} />}
    </>
  );
}

function exactly(keys: number | undefined): string {
  return keys === undefined ? "…" : exact(keys);
}
