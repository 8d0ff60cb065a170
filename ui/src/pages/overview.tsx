// The daily look: is the cluster well, and what is wrong if it is not?

import { useCaller } from "../access";
import type { Cluster, Encryption, Load, Node, PartitionHealth, Problem, Sample } from "../api/cluster";
import { get } from "../api/http";
import { Chart, Spark } from "../chart";
import { ago, capitalized, count, exact, many, micros, size, span } from "../format";
import { Loaded, LoadedText } from "../loaded";
import { Backticks, Choice, Command, Dot, Status, healthOf, uiOf } from "../parts";
import { type Query, useQuery } from "../query";
import { setParameters, useRoute } from "../route";

const RANGES = [
  { name: "10 min", resolution: "2s", samples: 300, seconds: 600 },
  { name: "3 h", resolution: "1m", samples: 180, seconds: 3 * 3600 },
  { name: "24 h", resolution: "1m", samples: 1440, seconds: 24 * 3600 },
] as const;
type Range = (typeof RANGES)[number];

/** Only what is new is asked for; the page keeps the rest. */
async function history(range: Range, signal: AbortSignal, known: Sample[] = []): Promise<Sample[]> {
  const newest = known.at(-1)?.at_ms ?? 0;
  const { samples: later } = await get<{ samples: Sample[] }>(`/v1/history?resolution=${range.resolution}&after=${newest}`, signal);
  return [...known, ...later].slice(-range.samples);
}

const sum = (sample: Sample, of: (load: Load) => number) =>
  Object.values(sample.nodes).reduce((total, load) => total + of(load), 0);
const most = (sample: Sample, of: (load: Load) => number) =>
  Object.values(sample.nodes).reduce((top, load) => Math.max(top, of(load)), 0);

export function Overview({ cluster }: { cluster: Query<Cluster> }) {
  const chosen = useRoute().parameters.get("range");
  const range = RANGES.find(({ name }) => name === chosen) ?? RANGES[0];
  const samples = useQuery<Sample[]>(["history", range.name], 2000, (signal, known) => history(range, signal, known));
  const admin = useCaller().may_administer;
  return (
    <Loaded query={cluster} what="the state of the cluster">
      {({ nodes, gateways, health }, stale) => (
        <>
          {stale ? <NoVerdict /> : <Verdict cluster={{ nodes, gateways, health }} />}
          <Totals nodes={nodes} />
          <div class="heading">
            <p class="muted">
              Last backup: {health.last_backup_ms ? ago(health.last_backup_ms) : "none recorded"}
              {admin && nodes.some((node) => node.id === health.node) && <EncryptionState />}
            </p>
            <Choice label="Time range" options={RANGES.map(({ name }) => [name, name] as const)} value={range.name} onChange={(name) => setParameters({ range: name })} />
          </div>
          {range.resolution === "1m" && <p class="muted">Each point has one minute's mean rate and highest latency, since this node started.</p>}
          <Loaded query={samples} what="the history">{(drawn) => <Charts drawn={drawn} range={range} />}</Loaded>
          <h2>Nodes</h2>
          <ul class="cards">
            {nodes.map((node) => <Card key={node.id} node={node} own={node.id === health.node} samples={samples.data ?? []} />)}
          </ul>
        </>
      )}
    </Loaded>
  );
}

function Charts({ drawn, range }: { drawn: Sample[]; range: Range }) {
  const times = drawn.map((sample) => sample.at_ms / 1000);
  return (
    <div class="charts">
      <Chart
        title="Requests per second"
        times={times}
        seconds={range.seconds}
        format={count}
        lines={[
          { name: "reads", colour: "first", values: drawn.map((one) => sum(one, (load) => load.reads)) },
          { name: "writes", colour: "second", values: drawn.map((one) => sum(one, (load) => load.writes)) },
        ]}
      />
      <Chart
        title="Latency of the slowest node"
        times={times}
        seconds={range.seconds}
        format={micros}
        lines={[
          { name: "p99", colour: "second", values: drawn.map((one) => most(one, (load) => load.p99_us)) },
          { name: "p50", colour: "first", values: drawn.map((one) => most(one, (load) => load.median_us)) },
        ]}
      />
    </div>
  );
}

function EncryptionState() {
  const query = useQuery(["encryption"], 10_000, (signal) => get<Encryption>("/v1/encryption", signal));
  const state = ({ keys }: Encryption) => (keys ? `on${keys.former_bytes ? `, ${size(keys.former_bytes)} not yet under the current key` : ""}` : "off");
  return <> · Encryption at rest on this node: <LoadedText query={query}>{state}</LoadedText></>;
}

function NoVerdict() {
  return <section class="verdict" aria-live="polite"><h1><Dot health="unknown" />The state of the cluster is unknown</h1></section>;
}

function Verdict({ cluster: { nodes, health } }: { cluster: Cluster }) {
  const { problems, verdict } = health;
  return (
    <section class="verdict" aria-live="polite">
      <h1 class={verdict.health}>
        <Dot health={verdict.health} />
        {capitalized(verdict.sentence)}
      </h1>
      {health.partitions && <Partitions counts={health.partitions} />}
      {problems.length > 0 && (
        <ul class="problems">
          {problems.map((problem) => (
            <Wrong key={problem.sentence} problem={problem} />
          ))}
        </ul>
      )}
      {!health.partitions?.quorum_lost && <Waiting nodes={nodes} />}
    </section>
  );
}

function Partitions({ counts }: { counts: PartitionHealth }) {
  const part = (number: number, state: string, tone: string) => <span class={number > 0 ? tone : ""}>{exact(number)} {state}</span>;
  return (
    <p class="muted">
      {many(counts.total, "partition")}: {part(counts.unavailable, "unavailable", "bad")}, {part(counts.under_replicated, "under-replicated", "warning")}
      {counts.quorum_lost > 0 && <>, {part(counts.quorum_lost, "lost their quorum", "bad")}</>}
    </p>
  );
}

function Wrong({ problem }: { problem: Problem }) {
  return (
    <li>
      <strong><Backticks text={sentence(problem.sentence)} /></strong>
      <span><Backticks text={sentence(problem.advice)} /></span>
      {problem.command && <Command text={problem.command} />}
    </li>
  );
}

function sentence(text: string): string {
  return `${capitalized(text)}.`;
}

/** What will be sent to nodes that were away: nothing that anybody must see to. */
function Waiting({ nodes }: { nodes: Node[] }) {
  const waiting = nodes.filter((node) => node.hint_keys > 0);
  if (waiting.length === 0) return null;
  const each = waiting.map((node) => `${many(node.hint_keys, "key")} for ${node.name}`);
  return <p class="muted">Pending hints on this node: {each.join(", ")}. They are replayed automatically.</p>;
}

function Totals({ nodes }: { nodes: Node[] }) {
  const there = nodes.filter((node) => node.state === "alive" && node.pulse);
  const total = (of: (pulse: NonNullable<Node["pulse"]>) => number) =>
    there.reduce((sum, node) => sum + (node.pulse ? of(node.pulse) : 0), 0);
  const slowest = Math.max(0, ...there.map((node) => node.pulse?.p99_us ?? 0));
  const failures = total((pulse) => pulse.failures_per_second);
  const figures: [string, string, string][] = [
    ["Requests", `${count(total((pulse) => pulse.reads_per_second + pulse.writes_per_second))}/s`, ""],
    ["p99", micros(slowest), ""],
    ["Failures", `${count(failures)}/s`, failures > 0 ? "bad" : ""],
    ["Key replicas", count(total((pulse) => pulse.keys)), ""],
    ["Disk", size(total((pulse) => pulse.disk_bytes)), ""],
    ["Memory", size(total((pulse) => pulse.memory_bytes)), ""],
  ];
  return (
    <>
      <dl class="totals">
        {figures.map(([name, value, tone]) => (
          <div key={name}>
            <dt>{name}</dt>
            <dd class={tone}>{there.length > 0 ? value : "–"}</dd>
          </div>
        ))}
      </dl>
      {there.length < nodes.length && <p class="muted">These totals cover only {exact(there.length)} of {many(nodes.length, "node")}.</p>}
    </>
  );
}

function Card({ node, own, samples: drawn }: { node: Node; own: boolean; samples: Sample[] }) {
  const { pulse } = node;
  const { health } = healthOf(node);
  const address = uiOf(node);
  const requests = drawn.map((sample) => {
    const load = sample.nodes[node.id];
    return load ? load.reads + load.writes : 0;
  });
  const leads = Object.values(node.leads).reduce((sum, led) => sum + led, 0);
  const gone = node.state !== "alive";
  const figures: [string, string][] = pulse && !gone
    ? [
        ["Requests", `${count(pulse.reads_per_second + pulse.writes_per_second)}/s`],
        ["p99", micros(pulse.p99_us)],
        ["CPU", `${pulse.cpu_percent} %`],
        ["Memory", size(pulse.memory_bytes)],
        ["Disk used", `${pulse.disk_percent} %`],
        ["Uptime", span(Date.now() / 1000 - pulse.started_s)],
        ["Keys", count(pulse.keys)],
        ["Leader of", many(leads, "partition")],
      ]
    : [["Last seen", node.last_seen_s ? ago(node.last_seen_s * 1000) : "never"]];
  return (
    <li class={`card ${health}`} data-node={node.id}>
      <header>
        <h3>{own || !address ? node.name : <a href={address}>{node.name}</a>}</h3>
        {own && <span class="muted">this node</span>}
        <Status node={node} />
      </header>
      {!gone && <Spark values={requests} label={`Recent requests of ${node.name}`} />}
      <dl>
        {figures.map(([name, value]) => (
          <div key={name}>
            <dt>{name}</dt>
            <dd>{value}</dd>
          </div>
        ))}
      </dl>
    </li>
  );
}
