// Which keys are asked for most, and which requests took long.

import { useState } from "preact/hooks";

import { may, useCaller } from "../access";
import { nameOf } from "../api/keys";
import { commandLine } from "../api/redis";
import type { Activity, BigKey, HotKey, KeyStart, SlowCommand, SlowRequest } from "../api/reports";
import { inPath, ofJson, ofText, shown } from "../bytes";
import { count, micros, size, time } from "../format";
import { Incomplete, Loaded } from "../loaded";
import { Choice, Empty, KeyName } from "../parts";
import { useQuery } from "../query";
import { MissingReports, NodeFilter, type NodeReport, gather, useNodeFilter } from "../reports";
import { setParameters, to, useRoute } from "../route";
import { type Column, Pager, Table } from "../table";

/** The rows of a page. */
const SHOWN = 30;
/** Characters that are drawn of a command. */
const MOST_SHOWN = 160;

type OnNode<T> = T & { node: string };

function merged<T>(nodes: NodeReport<Activity>[], of: (activity: Activity) => T[]): OnNode<T>[] {
  return nodes.flatMap(({ name, report }) => (report ? of(report).map((one) => ({ ...one, node: name })) : []));
}

/** Each node counts the requests of its own clients, so their rates add up. */
function hottest(nodes: NodeReport<Activity>[]): HotKey[] {
  const keys = new Map<string, HotKey>();
  for (const one of nodes.flatMap(({ report }) => report?.hot_keys ?? [])) {
    const id = JSON.stringify([one.keyspace, one.key, one.key_base64]);
    keys.set(id, { ...one, per_second: one.per_second + (keys.get(id)?.per_second ?? 0) });
  }
  return [...keys.values()].sort((a, b) => b.per_second - a.per_second).slice(0, SHOWN);
}

/** Several nodes may report the same key. */
function biggest(nodes: NodeReport<Activity>[]): BigKey[] {
  const rising = merged(nodes, (activity) => activity.big_keys ?? []).toSorted((a, b) => a.bytes - b.bytes);
  const keys = new Map(rising.map((one) => [JSON.stringify([one.keyspace, one.key, one.key_base64]), one]));
  return [...keys.values()].toSorted((a, b) => b.bytes - a.bytes).slice(0, SHOWN);
}

const ORDERS = [["newest", "Newest first"], ["slowest", "Slowest first"]] as const;
type Order = (typeof ORDERS)[number][0];

export function ActivityPage() {
  const query = useQuery(["activity"], 2000, (signal) => gather<Activity>("activity", signal));
  const isShown = useNodeFilter();
  return (
    <>
      <div class="heading">
        <h1>Activity</h1>
        <NodeFilter nodes={query.data ?? []} />
      </div>
      <Loaded query={query} what="the activity">{(nodes) => <Reports nodes={nodes.filter(isShown)} />}</Loaded>
    </>
  );
}

function Reports({ nodes }: { nodes: NodeReport<Activity>[] }) {
  const order = useRoute().parameters.get("order") === "slowest" ? "slowest" : "newest";
  const keys = hottest(nodes);
  const big = biggest(nodes);
  const older = nodes.filter(({ report }) => report && !report.big_keys).map(({ name }) => name);
  if (!nodes.some(({ report }) => report)) return <MissingReports nodes={nodes} />;
  return (
    <>
      <MissingReports nodes={nodes} />
      <h2>Hot keys</h2>
      {keys.length > 0 ? <Hot keys={keys} /> : <Empty>No hot keys.</Empty>}
      <h2>Big keys</h2>
      <p class="muted">Keys of which one request or reply has moved 64 KiB or more in the last ten minutes.</p>
      {older.length > 0 && <Incomplete>Big keys are not reported by the older version on {older.join(", ")}.</Incomplete>}
      {big.length > 0 ? <Table label="Big keys" columns={BIG} rows={big} /> : <Empty>None was reported.</Empty>}
      <div class="heading">
        <h2>Slow Redis commands</h2>
        <Choice<Order> label="Order" options={ORDERS} value={order} onChange={(chosen) => setParameters({ order: chosen })} />
      </div>
      <Slow key={`commands ${order}`} label="Slow Redis commands" none="SLOWLOG has no Redis command." order={order} columns={COMMANDS}
        rows={merged(nodes, (activity) => activity.slow_commands)} />
      <h2>Slow operations</h2>
      <p class="muted">gRPC and REST requests, and the reads and writes that Redis commands are made of.</p>
      <Slow key={`operations ${order}`} label="Slow operations" none="None has taken 10 ms or longer." order={order} columns={SLOW}
        rows={merged(nodes, (activity) => activity.slow)} />
    </>
  );
}

function Slow<T extends { at_ms: number; took_us: number }>({ label, none, order, columns, rows }: { label: string; none: string; order: Order; columns: Column<T>[]; rows: T[] }) {
  const [chosen, setStarts] = useState<number[]>([]);
  if (rows.length === 0) return <Empty>{none}</Empty>;
  const starts = chosen.filter((one) => one < rows.length);
  const start = starts.at(-1) ?? 0;
  const sorted = rows.toSorted((a, b) => (order === "slowest" ? b.took_us - a.took_us : b.at_ms - a.at_ms));
  return (
    <>
      <Table label={label} columns={columns} rows={sorted.slice(start, start + SHOWN)} />
      <Pager cursors={starts} next={start + SHOWN < rows.length ? start + SHOWN : null} onChange={setStarts} />
    </>
  );
}

function Hot({ keys }: { keys: HotKey[] }) {
  const caller = useCaller();
  const most = Math.max(...keys.map((one) => one.per_second));
  return (
    <ol class="hot">
      {keys.map((one) => {
        const { keyspace } = one;
        const name = nameOf(one);
        const path = inPath(name);
        return (
          <li key={`${keyspace} ${path}`}>
            <span class="name">
              <span class="muted">{keyspace ?? "unknown keyspace"}</span>{" "}
              {keyspace && may(caller, { keyspace, name }, "read") ? <a href={to("keys", { ks: keyspace, key: path })}><KeyName name={name} /></a> : <KeyName name={name} />}
            </span>
            <svg viewBox="0 0 100 1" preserveAspectRatio="none" aria-hidden="true">
              <rect width={(100 * one.per_second) / most} height="1" />
            </svg>
            <span class="figure">{count(one.per_second)}/s</span>
          </li>
        );
      })}
    </ol>
  );
}

function keyStart(one: KeyStart) {
  if (one.key_length === 0) return "–";
  const start = ofJson(one.key_start, one.key_start_base64);
  return <code>{`${shown(start)}${one.key_length > start.length ? "…" : ""}`}</code>;
}

const BIG: Column<BigKey>[] = [
  { name: "Key", cell: (one) => <KeyName name={nameOf(one)} /> },
  { name: "Keyspace", cell: (one) => one.keyspace ?? "–" },
  { name: "Size", figure: true, cell: (one) => size(one.bytes) },
];

const COMMANDS: Column<OnNode<SlowCommand>>[] = [
  { name: "Time", cell: (one) => time(one.at_ms) },
  { name: "Node", cell: (one) => one.node },
  {
    name: "Command",
    cell: (one) => {
      const line = commandLine(one.command_base64.map((word) => ofJson(undefined, word)));
      return <code title={line}>{line.slice(0, MOST_SHOWN)}{line.length > MOST_SHOWN && " …"}</code>;
    },
  },
  { name: "Client", cell: (one) => <><code class="word">{one.client}</code>{one.client_name && <> <code>{shown(ofText(one.client_name))}</code></>}</> },
  { name: "Keyspace", cell: (one) => one.keyspace || "–" },
  { name: "Duration", figure: true, cell: (one) => <b>{micros(one.took_us)}</b> },
];

const SLOW: Column<OnNode<SlowRequest>>[] = [
  { name: "Time", cell: (one) => time(one.at_ms) },
  { name: "Node", cell: (one) => one.node },
  { name: "Operation", cell: (one) => one.kind },
  { name: "Key", cell: keyStart },
  { name: "Client", cell: (one) => (one.client ? <code class="word">{one.client}</code> : "–") },
  { name: "Keyspace", cell: (one) => one.keyspace ?? "–" },
  { name: "Duration", figure: true, cell: (one) => <b>{micros(one.took_us)}</b> },
  { name: "Queued", figure: true, cell: (one) => micros(one.waited_us) },
  { name: "Result", cell: (one) => (one.error ? <span class="bad">{one.error}</span> : "done") },
];
