// The consumer groups of a stream, with the consumers and pending entries of one.

import type { JSX } from "preact";
import { useState } from "preact/hooks";

import type { KeyRef } from "../../api/keys";
import { type Reply, bytesOf, command, plain } from "../../api/redis";
import { inPath, same, shown } from "../../bytes";
import { span } from "../../format";
import { Loaded } from "../../loaded";
import { useQuery } from "../../query";
import { type Column, Pager, Table } from "../../table";
import { POLL_MS, queryKey } from "./queries";

const PAGE = 50;

/** A field of a reply that alternates names and values. */
function field(row: Reply[], name: string): Reply | undefined {
  return row.find((_, at) => at % 2 === 1 && row[at - 1] === name);
}

function duration(ms: Reply | undefined): string {
  return plain(ms) === "-1" ? "never" : span(Number(plain(ms)) / 1000);
}

const COUNTS = { Consumers: "consumers", Pending: "pending", Lag: "lag", "Last delivered": "last-delivered-id" };

const CONSUMERS: Column<Reply[]>[] = [
  { name: "Consumer", cell: (row) => <code>{shown(bytesOf(field(row, "name")))}</code> },
  { name: "Pending", figure: true, cell: (row) => plain(field(row, "pending")) },
  { name: "Idle", figure: true, cell: (row) => duration(field(row, "idle")) },
  { name: "Since its last entry", figure: true, cell: (row) => duration(field(row, "inactive")) },
];

const PENDING: Column<Reply[]>[] = [
  { name: "ID", cell: ([id]) => plain(id) },
  { name: "Consumer", cell: (row) => <code>{shown(bytesOf(row[1]))}</code> },
  { name: "Idle", figure: true, cell: (row) => duration(row[2]) },
  { name: "Deliveries", figure: true, cell: (row) => plain(row[3]) },
];

export function ConsumerGroups({ target }: { target: KeyRef }): JSX.Element {
  const query = useQuery(queryKey(target, "groups"), POLL_MS, (signal) => command(target.keyspace, ["XINFO", "GROUPS", target.name], signal) as Promise<Reply[][]>);
  const [chosen, setChosen] = useState<Uint8Array>();
  const isChosen = (group: Reply[]) => chosen !== undefined && same(chosen, bytesOf(field(group, "name")));
  const opener = (group: Reply[]) => {
    const name = bytesOf(field(group, "name"));
    return <button type="button" class="link" aria-expanded={isChosen(group)} onClick={() => setChosen(isChosen(group) ? undefined : name)}>{shown(name)}</button>;
  };
  const columns: Column<Reply[]>[] = [
    { name: "Group", cell: opener },
    ...Object.entries(COUNTS).map(([name, one]) => ({ name, cell: (group: Reply[]) => plain(field(group, one)) })),
  ];
  return (
    <>
      <h3>Consumer groups</h3>
      <Loaded query={query} what="the consumer groups">
        {(groups) => (
          <>
            {groups.length === 0 ? <p class="muted">None.</p> : <Table label="Consumer groups" columns={columns} rows={groups} />}
            {chosen && groups.some(isChosen) && <Group key={inPath(chosen)} target={target} group={chosen} />}
          </>
        )}
      </Loaded>
    </>
  );
}

function Group({ target, group }: { target: KeyRef; group: Uint8Array }): JSX.Element {
  const [cursors, setCursors] = useState<string[]>([]);
  const start = cursors.at(-1) ?? "-";
  const { keyspace, name } = target;
  const consumers = useQuery(queryKey(target, "consumers", inPath(group)), POLL_MS, (signal) => {
    return command(keyspace, ["XINFO", "CONSUMERS", name, group], signal) as Promise<Reply[][]>;
  });
  // One entry more shows whether there is a next page, and where it begins.
  const pending = useQuery(queryKey(target, "pending", inPath(group), start), POLL_MS, (signal) => {
    return command(keyspace, ["XPENDING", name, group, start, "+", String(PAGE + 1)], signal) as Promise<Reply[][]>;
  });
  const next = pending.data?.[PAGE]?.[0];
  return (
    <>
      <h3>Consumers of {shown(group)}</h3>
      <Loaded query={consumers} what="the consumers">
        {(rows) => (rows.length === 0 ? <p class="muted">None.</p> : <Table label="Consumers" columns={CONSUMERS} rows={rows} />)}
      </Loaded>
      <h3>Pending entries of {shown(group)}</h3>
      <Loaded query={pending} what="the pending entries">
        {(rows) => (rows.length === 0 ? <p class="muted">None.</p> : <div class="scroll" tabIndex={0}><Table label="Pending entries" columns={PENDING} rows={rows.slice(0, PAGE)} /></div>)}
      </Loaded>
      <Pager cursors={cursors} next={next && plain(next)} onChange={setCursors} />
    </>
  );
}
