// Which keys are asked for most, and which requests took long.

import { type Activity, type HotKey, type SlowCommand, type SlowRequest } from "../api";
import { inPath, ofJson, ofText, shown } from "../bytes";
import { count, micros, time } from "../format";
import { type Column, Empty, Table, Trouble } from "../parts";
import { usePoll } from "../poll";
import { commandLine } from "../redis";
import { MissingReports, NodeFilter, type NodeReport, gather, useNodeFilter } from "../reports";
import { to } from "../route";

/** How many slow requests are listed. */
const SHOWN = 30;
/** Characters that are drawn of a command. */
const MOST_SHOWN = 160;

type OnNode<T> = T & { node: string };

function newest<T extends { at_ms: number }>(nodes: NodeReport<Activity>[], of: (activity: Activity) => T[]): OnNode<T>[] {
  const all = nodes.flatMap(({ name, report }) => (report ? of(report).map((one) => ({ ...one, node: name })) : []));
  return all.sort((a, b) => b.at_ms - a.at_ms).slice(0, SHOWN);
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

export function ActivityPage() {
  const { data, failure } = usePoll("activity", 2000, (signal) => gather<Activity>("activity", signal));
  const isShown = useNodeFilter();
  const nodes = data?.filter(({ id }) => isShown(id)) ?? [];
  const hasReport = nodes.some(({ report }) => report);
  const keys = hottest(nodes);
  const commands = newest(nodes, (activity) => activity.slow_commands);
  const slow = newest(nodes, (activity) => activity.slow);
  return (
    <>
      <div class="heading">
        <h1>Activity</h1>
        <NodeFilter nodes={data ?? []} />
      </div>
      <Trouble failure={failure} />
      <MissingReports nodes={nodes} />
      <h2>Hot keys</h2>
      {hasReport && keys.length === 0 && <Empty>No hot keys.</Empty>}
      {keys.length > 0 && <Hot keys={keys} />}
      <h2>Slow Redis commands</h2>
      {hasReport && commands.length === 0 && <Empty>SLOWLOG has no Redis command.</Empty>}
      {commands.length > 0 && (
        <Table label="Slow Redis commands" columns={COMMANDS} rows={commands} id={(one) => commands.indexOf(one)} />
      )}
      <h2>Slow operations</h2>
      <p class="muted">gRPC and REST requests, and the reads and writes that Redis commands are made of.</p>
      {hasReport && slow.length === 0 && <Empty>None has taken 10 ms or longer.</Empty>}
      {slow.length > 0 && <Table label="Slow operations" columns={SLOW} rows={slow} id={(one) => slow.indexOf(one)} />}
    </>
  );
}

function Hot({ keys }: { keys: HotKey[] }) {
  const most = Math.max(...keys.map((one) => one.per_second));
  return (
    <ol class="hot">
      {keys.map((one) => {
        const bytes = ofJson(one.key, one.key_base64);
        const path = inPath(bytes);
        return (
          <li key={`${one.keyspace} ${path}`}>
            <a href={to("keys", { ks: one.keyspace ?? undefined, key: path })}>
              <code>{shown(bytes)}</code>
            </a>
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
  { name: "Client", cell: (one) => <code>{one.client} {shown(ofText(one.client_name))}</code> },
  { name: "Keyspace", cell: (one) => one.keyspace || "–" },
  { name: "Duration", figure: true, cell: (one) => <b>{micros(one.took_us)}</b> },
];

const SLOW: Column<OnNode<SlowRequest>>[] = [
  { name: "Time", cell: (one) => time(one.at_ms) },
  { name: "Node", cell: (one) => one.node },
  { name: "Operation", cell: (one) => one.kind },
  {
    name: "Key",
    cell: (one) => {
      if (one.key_length === 0) return "–";
      const start = ofJson(one.key_start, one.key_start_base64);
      return <code>{`${shown(start)}${one.key_length > start.length ? "…" : ""}`}</code>;
    },
  },
  { name: "Client", cell: (one) => (one.client ? <code>{one.client}</code> : "–") },
  { name: "Keyspace", cell: (one) => one.keyspace ?? "–" },
  { name: "Duration", figure: true, cell: (one) => <b>{micros(one.took_us)}</b> },
  { name: "Queued", figure: true, cell: (one) => micros(one.waited_us) },
  { name: "Result", cell: (one) => (one.error ? <span class="bad">{one.error}</span> : "done") },
];
