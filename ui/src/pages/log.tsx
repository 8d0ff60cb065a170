// The last lines of all nodes' logs, as they are written.

import { useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";

import type { Node } from "../api/cluster";
import type { Log, LogLine } from "../api/reports";
import { visible } from "../bytes";
import { dateTime, time } from "../format";
import { Incomplete, Loaded } from "../loaded";
import { Choice, Empty, Search } from "../parts";
import { useQuery } from "../query";
import { MissingReports, NodeFilter, type NodeReport, gather, useNodeFilter } from "../reports";
import { setParameters, useRoute } from "../route";

/** How many lines are kept per node, and shown at once. */
const KEPT = 1000;
/** How many pages one poll reads at most. */
const MAX_PAGES = 10;
const GAP = "Lines may be missing here: the node overwrote some before they were read.";

const LEVELS = [
  ["error", "Errors"],
  ["warn", "Warnings"],
  ["info", "Info"],
  ["trace", "All"],
] as const;
type Level = (typeof LEVELS)[number][0];

interface Line extends LogLine {
  key: string;
  node: string;
}

/** The lines that were read from one node, and where to continue. */
interface Tail {
  lines: Line[];
  after: number;
  started_ms: number;
}

function extend(tails: Map<number, Tail>, { id, name, report }: NodeReport<Log>): void {
  if (!report) return;
  const { started_ms, newest } = report;
  const tail = tails.get(id) ?? { lines: [], after: 0, started_ms };
  // A restarted node numbers its lines from one, so it is read again from the start.
  if (started_ms !== tail.started_ms) {
    tails.set(id, { lines: tail.lines, after: 0, started_ms });
    return;
  }
  const added = report.lines.filter((line) => line.number > tail.after).map((line) => ({ ...line, key: `${id} ${started_ms} ${line.number}`, node: name }));
  const endsInGap = tail.lines.at(-1)?.text === GAP;
  if ((report.gap && newest > tail.after) || (endsInGap && added.length > 0)) {
    // A trailing marker moves up to the next gap or line, so that markers cannot push out the lines that match a filter.
    if (endsInGap) tail.lines.pop();
    const at_ms = added[0]?.at_ms ?? Date.now();
    added.unshift({ number: tail.after, at_ms, level: "warn", text: GAP, key: `${id} ${started_ms} ${tail.after} gap`, node: name });
  }
  tails.set(id, { lines: [...tail.lines, ...added].slice(-KEPT), after: Math.max(tail.after, newest), started_ms });
}

/** A line is about a node if that node wrote it, or if its text has the node's name or id. */
function concerns(line: Line, { id, name }: Node): boolean {
  return line.node === name || line.text.includes(name) || new RegExp(`\\bnode ${id}\\b`, "i").test(line.text);
}

export function LogPage({ nodes: known }: { nodes: Node[] }) {
  const { parameters } = useRoute();
  const level: Level = LEVELS.find(([one]) => one === parameters.get("level"))?.[0] ?? "info";
  const typed = parameters.get("text") ?? "";
  // The nodes know only the text of their lines, so a node's name is looked for here.
  const named = known.find(({ name }) => name === typed.trim());
  const text = named ? "" : typed;
  const [follow, setFollow] = useState(true);
  const list = useRef<HTMLOListElement>(null);
  const tails = useMemo(() => new Map<number, Tail>(), [level, text]);
  const isShown = useNodeFilter();

  const query = useQuery(["log", level, text], 1000, async (signal) => {
    for (let page = 1; ; page += 1) {
      const after = [...tails].map(([id, tail]) => `${id}:${tail.after}`).join();
      const nodes = await gather<Log>(`log?after=${after}&level=${level}&text=${encodeURIComponent(text)}&limit=${KEPT}`, signal);
      nodes.forEach((node) => extend(tails, node));
      if (page === MAX_PAGES || !nodes.some(({ report }) => report?.more)) return nodes;
    }
  });
  const lines = [...tails]
    .flatMap(([id, tail]) => tail.lines.filter((line) => isShown({ id, name: line.node }) && (!named || concerns(line, named))))
    .sort((a, b) => a.at_ms - b.at_ms)
    .slice(-KEPT);

  useLayoutEffect(() => {
    if (follow && list.current) list.current.scrollTop = list.current.scrollHeight;
  }, [lines.length, lines.at(-1), follow, query.data === undefined]);

  const onScroll = () => {
    const element = list.current;
    if (element) setFollow(element.scrollHeight - element.scrollTop - element.clientHeight < 24);
  };

  return (
    <div class="log">
      <div class="heading">
        <h1>Log</h1>
        <Choice label="Minimum level" options={LEVELS} value={level} onChange={(chosen) => setParameters({ level: chosen })} />
      </div>
      <div class="tools">
        <Search label="Lines that contain" placeholder="Text or a node's name …  ( / )" value={typed} onInput={(value) => setParameters({ text: value })} />
        <NodeFilter nodes={query.data ?? []} />
        <button type="button" class="quiet" aria-pressed={follow} onClick={() => setFollow(!follow)}>
          {follow ? "Following" : "Follow"}
        </button>
      </div>
      <Loaded query={query} what="the log">
        {(all) => {
          const nodes = all.filter(isShown);
          return (
            <>
              <MissingReports nodes={nodes} />
              {nodes.some(({ report }) => report?.more) && <Incomplete>Newer lines are still loading.</Incomplete>}
              {lines.length === 0 && nodes.some(({ report }) => report) && <Empty>No such line among the last {KEPT}.</Empty>}
              {lines.length > 0 && <ol ref={list} class="lines" tabIndex={0} onScroll={onScroll} aria-label="Lines">{lines.map(row)}</ol>}
            </>
          );
        }}
      </Loaded>
    </div>
  );
}

function row(line: Line) {
  return (
    <li key={line.key} class={line.level}>
      <time title={dateTime(line.at_ms)}>{time(line.at_ms)}</time>
      <b>{line.node}</b>
      <b>{line.level}</b>
      <span>{visible(line.text)}</span>
    </li>
  );
}
