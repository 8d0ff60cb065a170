// The daily look: is the cluster well, and what is wrong if it is not?

import { type Encryption, type Load, type Node, type PartitionHealth, type Problem, type Problems, type Sample, get } from "../api";
import { Chart, Spark } from "../chart";
import { ago, count, exact, many, micros, size, span } from "../format";
import { Backticks, Choice, Command, Dot, Status, Trouble, healthOf, toneOf, uiOf } from "../parts";
import { usePoll } from "../poll";
import { replace, to, useRoute } from "../route";

const WORDS = ["no", "one", "two", "three", "four", "five", "six", "seven", "eight", "nine", "ten"];

const RANGES = [
  { name: "10 min", resolution: "2s", samples: 300, seconds: 600 },
  { name: "3 h", resolution: "1m", samples: 180, seconds: 3 * 3600 },
  { name: "24 h", resolution: "1m", samples: 1440, seconds: 24 * 3600 },
] as const;
type Range = (typeof RANGES)[number];

const histories = new Map<Range, Sample[]>();

/** Only what is new is asked for; the page keeps the rest. */
async function history(range: Range, signal: AbortSignal): Promise<Sample[]> {
  const known = histories.get(range) ?? [];
  const newest = known.at(-1)?.at_ms ?? 0;
  const { samples: later } = await get<{ samples: Sample[] }>(`/v1/history?resolution=${range.resolution}&after=${newest}`, signal);
  const samples = [...known, ...later].slice(-range.samples);
  histories.set(range, samples);
  return samples;
}

const sum = (sample: Sample, of: (load: Load) => number) =>
  Object.values(sample.nodes).reduce((total, load) => total + of(load), 0);
const most = (sample: Sample, of: (load: Load) => number) =>
  Object.values(sample.nodes).reduce((top, load) => Math.max(top, of(load)), 0);

export function Overview({ nodes, health, admin }: { nodes: Node[] | undefined; health: Problems | undefined; admin: boolean }) {
  const chosen = useRoute().parameters.get("range");
  const range = RANGES.find(({ name }) => name === chosen) ?? RANGES[0];
  const { data, failure } = usePoll(`history ${range.name}`, 2000, (signal) => history(range, signal));
  if (!nodes || !health) return <p class="empty">Loading …</p>;
  const drawn = data ?? [];
  const times = drawn.map((sample) => sample.at_ms / 1000);
  return (
    <>
      <Verdict nodes={nodes} health={health} />
      <Trouble failure={failure} />
      <Totals nodes={nodes} />
      <div class="heading">
        <p class="muted">
          Last backup: {health.last_backup_ms ? ago(health.last_backup_ms) : "none recorded"}
          {admin && nodes.some((node) => node.id === health.node) && <EncryptionState />}
        </p>
        <Choice label="Time range" options={RANGES.map(({ name }) => [name, name] as const)} value={range.name} onChange={(name) => replace(to("", { range: name }))} />
      </div>
      {range.resolution === "1m" && <p class="muted">Each point has one minute's mean rate and highest latency, since this node started.</p>}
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
      <h2>Nodes</h2>
      <ul class="cards">
        {nodes.map((node) => (
          <Card key={node.id} node={node} own={node.id === health.node} samples={drawn} />
        ))}
      </ul>
    </>
  );
}

function EncryptionState() {
  const { data } = usePoll("encryption", 10_000, (signal) => get<Encryption>("/v1/encryption", signal));
  if (!data) return null;
  const left = data.keys?.former_bytes ? `, ${size(data.keys.former_bytes)} not yet under the current key` : "";
  return <> · Encryption at rest on this node: {data.keys ? `on${left}` : "off"}</>;
}

function Verdict({ nodes, health }: { nodes: Node[]; health: Problems }) {
  const { problems } = health;
  const number = WORDS[nodes.length] ?? String(nodes.length);
  const all = nodes.length === 1 ? "The node is healthy" : `All ${number} nodes are healthy`;
  const wrong = problems.length === 1 ? "1 problem" : many(problems.length, "problem");
  const tone = toneOf(nodes, health);
  return (
    <section class="verdict" aria-live="polite">
      <h1 class={tone}>
        <Dot health={tone} />
        {problems.length === 0 ? all : wrong}
      </h1>
      {health.partitions && <Partitions counts={health.partitions} />}
      {problems.length > 0 && (
        <ul class="problems">
          {problems.map((problem) => (
            <Wrong key={problem.node} problem={problem} />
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
  return `${text.charAt(0).toUpperCase()}${text.slice(1)}.`;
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
    <dl class="totals">
      {figures.map(([name, value, tone]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd class={tone}>{value}</dd>
        </div>
      ))}
    </dl>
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
