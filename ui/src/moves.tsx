// Tables of partition moves, planned or running.

import { useState } from "preact/hooks";

import type { Move } from "./api/cluster";
import { exact, many, size } from "./format";
import { type Column, Table } from "./table";

const FIRST_ROWS = 8;

const PLANNED: Column<Move>[] = [
  { name: "Partition", cell: (move) => `${move.keyspace}/${move.partition}` },
  { name: "From nodes", cell: (move) => move.from.join(", ") },
  { name: "To nodes", cell: (move) => move.to.join(", ") },
  { name: "Size", figure: true, cell: (move) => size(move.bytes) },
];

const RUNNING: Column<Move>[] = [
  ...PLANNED,
  { name: "Copied", cell: (move) => <progress aria-label="Copied" max={move.bytes || 1} value={move.copied_bytes} /> },
  { name: "Stage", cell: (move) => (move.blocked ? <span class="warning">blocked: {move.blocked}</span> : move.stage.replace("_", "-")) },
];

/** Blocked moves come first, and queued ones last. */
const rank = (move: Move) => (move.blocked ? 0 : move.stage === "queued" ? 2 : 1);

export function Moves({ moves, planned = false }: { moves: Move[]; planned?: boolean }) {
  const [all, setAll] = useState(false);
  const [blocked = [], running = [], queued = []] = [0, 1, 2].map((wanted) => moves.filter((move) => rank(move) === wanted));
  const rows = [...blocked, ...running, ...queued].slice(0, all ? undefined : FIRST_ROWS);
  const left = moves.reduce((sum, move) => sum + Math.max(0, move.bytes - move.copied_bytes), 0);
  return (
    <section class="moves">
      <p>
        <b>{many(moves.length, "move")}, about {size(left)} to copy.</b>{" "}
        {!planned && `${exact(running.length)} running, ${exact(queued.length)} queued, ${exact(blocked.length)} blocked.`}
      </p>
      <Table label={planned ? "Planned moves" : "Moves"} columns={planned ? PLANNED : RUNNING} rows={rows} id={(move) => `${move.keyspace}/${move.partition}`} />
      {rows.length < moves.length && <button type="button" class="more" onClick={() => setAll(true)}>Show all {exact(moves.length)}</button>}
    </section>
  );
}
