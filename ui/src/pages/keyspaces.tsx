// The keyspaces, and what they promise.

import { hasAny, mayOnAllKeys, useCaller } from "../access";
import { type Keyspace, keyspacePath } from "../api/cluster";
import { get } from "../api/http";
import { useFormDraft } from "../form-draft";
import { exact, size } from "../format";
import { Loaded, LoadedText } from "../loaded";
import { type Query, useQuery } from "../query";
import { formatRegions } from "../regions";
import { to } from "../route";
import { type Column, Table } from "../table";
import { Alter, Create, Drop, Split } from "./keyspace-dialogs";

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

function KeyCount({ name }: { name: string }) {
  const query = useQuery(["count", name], COUNT_EVERY_MS, (signal) => get<Keyspace>(keyspacePath(name), signal));
  return <LoadedText query={query}>{({ keys }) => (typeof keys === "number" ? exact(keys) : "unknown")}</LoadedText>;
}

function limit({ mode, max_size = 0, eviction = "noeviction" }: Keyspace) {
  if (mode !== "strong") return "–";
  return <>{max_size ? size(max_size) : "none"}{(max_size > 0 || eviction !== "noeviction") && <small>{eviction}</small>}</>;
}

export function Keyspaces({ query }: { query: Query<Keyspace[]> }) {
  const [open, setOpen] = useFormDraft<"new" | { Dialog: typeof Alter; keyspace: Keyspace } | undefined>("keyspace dialog", undefined);
  const caller = useCaller();
  const admin = caller.may_administer;
  const keyspaces = query.data ?? [];
  const columns: Column<Keyspace>[] = [
    { name: "Keyspace", cell: ({ name }) => (hasAny(caller, name, ["read", "scan"]) ? <a href={to("keys", { ks: name })}>{name}</a> : name) },
    { name: "Mode", cell: (one) => one.mode },
    { name: "Keys", figure: true, cell: ({ name }) => (mayOnAllKeys(caller, name, "scan") ? <KeyCount name={name} /> : <span title="Counting needs the scan permission.">–</span>) },
    { name: "Size limit", figure: true, cell: limit },
    { name: "Replicas", figure: true, cell: (one) => one.replicas ?? "–" },
    ...(keyspaces.some((one) => formatRegions(one.regions) || one.leader_region) ? [REGIONS] : []),
    { name: "Partitions", figure: true, cell: (one) => one.partitions },
    { name: "Database", figure: true, cell: (one) => one.database ?? "–" },
    { name: "Reads", cell: (one) => <code class="word">{one.read_consistency}</code> },
    { name: "Writes", cell: (one) => <code class="word">{one.write_consistency}</code> },
  ];
  if (admin) {
    const mayDrop = ({ name, database }: Keyspace) => database !== 0 && mayOnAllKeys(caller, name, "delete");
    const cell = (keyspace: Keyspace) => Object.entries(mayDrop(keyspace) ? { Alter, Split, Drop } : { Alter, Split }).map(([action, Dialog]) => (
      <button key={action} type="button" class="quiet" aria-label={`${action} ${keyspace.name}`} onClick={() => setOpen({ Dialog, keyspace })}>
        {action} …
      </button>
    ));
    columns.push({ name: "Actions", figure: true, cell });
  }
  const close = () => setOpen(undefined);
  return (
    <>
      <div class="heading">
        <h1>Keyspaces</h1>
        {admin && <button type="button" onClick={() => setOpen("new")}>New keyspace</button>}
      </div>
      <Loaded query={query} what="the keyspaces">{(rows) => <Table label="Keyspaces" columns={columns} rows={rows} id={(one) => one.id} />}</Loaded>
      <dl class="facts muted">{Object.entries(MEANINGS).map(([mode, meaning]) => [<dt key={mode}>{mode}</dt>, <dd key={meaning}>{meaning}</dd>])}</dl>
      {open === "new" ? <Create onClose={close} /> : open && <open.Dialog keyspace={open.keyspace} onClose={close} />}
    </>
  );
}
