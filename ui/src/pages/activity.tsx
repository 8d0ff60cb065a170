// Which keys are asked for most, and which requests took long.

import { type Activity, type HotKey, type SlowCommand, type SlowRequest, get } from "../api";
import { inPath, ofJson, ofText, shown } from "../bytes";
import { count, micros, time } from "../format";
import { type Column, Empty, Table, Trouble } from "../parts";
import { usePoll } from "../poll";
import { commandLine } from "../redis";
import { to } from "../route";

/** How many slow requests are listed. */
const SHOWN = 30;
/** Characters that are drawn of a command. */
const MOST_SHOWN = 160;

export function ActivityPage({ name }: { name: string }) {
  const { data, failure } = usePoll("activity", 2000, (signal) => get<Activity>("/v1/activity", signal));
  const commands = data?.slow_commands ?? [];
  return (
    <>
      <h1>Activity</h1>
      <p class="muted">Requests that clients have sent to {name}. Other nodes have their own list.</p>
      <Trouble failure={failure} />
      <h2>Hot keys</h2>
      {data?.hot_keys.length === 0 && <Empty>No hot keys.</Empty>}
      {data && data.hot_keys.length > 0 && <Hot keys={data.hot_keys} />}
      <h2>Slow Redis commands</h2>
      {data?.slow_commands?.length === 0 && <Empty>SLOWLOG has no Redis command.</Empty>}
      {commands.length > 0 && (
        <Table label="Slow Redis commands" columns={COMMANDS} rows={commands} id={(one) => commands.indexOf(one)} />
      )}
      <h2>Slow operations</h2>
      <p class="muted">gRPC and REST requests, and the reads and writes that Redis commands are made of.</p>
      {data?.slow.length === 0 && <Empty>None took 10 ms or longer since the node started.</Empty>}
      {data && data.slow.length > 0 && (
        <Table label="Slow operations" columns={SLOW} rows={data.slow.slice(0, SHOWN)} id={(one) => one.number} />
      )}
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

const COMMANDS: Column<SlowCommand>[] = [
  { name: "Time", cell: (one) => time(one.at_ms) },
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

const SLOW: Column<SlowRequest>[] = [
  { name: "Time", cell: (one) => time(one.at_ms) },
  { name: "Operation", cell: (one) => one.kind },
  {
    name: "Key",
    cell: (one) => {
      if (one.key_length === 0) return "–";
      const start = ofJson(one.key_start, one.key_start_base64);
      return <code>{`${shown(start)}${one.key_length > start.length ? "…" : ""}`}</code>;
    },
  },
  { name: "Keyspace", cell: (one) => one.keyspace ?? "–" },
  { name: "Duration", figure: true, cell: (one) => <b>{micros(one.took_us)}</b> },
  { name: "Queued", figure: true, cell: (one) => micros(one.waited_us) },
  { name: "Result", cell: (one) => (one.error ? <span class="bad">{one.error}</span> : "done") },
];
