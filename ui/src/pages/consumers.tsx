// The consumer groups of a stream.

import type { JSX } from "preact";

import { inPath } from "../bytes";
import { type Column, Table, Trouble } from "../parts";
import { usePoll } from "../poll";
import { type Reply, command, plain } from "../redis";

const FIELDS = { Group: "name", Consumers: "consumers", Pending: "pending", Lag: "lag", "Last delivered": "last-delivered-id" };

const COLUMNS: Column<Reply[]>[] = Object.entries(FIELDS).map(([name, field]) => ({
  name,
  cell: (group) => plain(group.find((_, at) => at % 2 === 1 && group[at - 1] === field)),
}));

export function ConsumerGroups({ keyspace, name }: { keyspace: string; name: Uint8Array }): JSX.Element {
  const { data, failure } = usePoll(`${keyspace}/${inPath(name)}`, 3000, async (signal) => {
    return (await command(keyspace, ["XINFO", "GROUPS", name], signal)) as Reply[][];
  });
  return (
    <>
      <h3>Consumer groups</h3>
      <Trouble failure={failure} />
      {data?.length === 0 && <p class="muted">None.</p>}
      {data && data.length > 0 && <Table label="Consumer groups" columns={COLUMNS} rows={data} id={(group) => data.indexOf(group)} />}
    </>
  );
}
