// The last lines of all nodes' logs, as they are written.

import { useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";

import { type Log, type LogLine } from "../api";
import { visible } from "../bytes";
import { dateTime, time } from "../format";
import { Choice, Empty, Search, Trouble } from "../parts";
import { usePoll } from "../poll";
import { MissingReports, NodeFilter, type NodeReport, gather, useNodeFilter } from "../reports";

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

export function LogPage() {
  const [level, setLevel] = useState<Level>("info");
  const [text, setText] = useState("");
  const [follow, setFollow] = useState(true);
  const list = useRef<HTMLOListElement>(null);
  const filter = `${level} ${text}`;
  const tails = useMemo(() => new Map<number, Tail>(), [filter]);
  const isShown = useNodeFilter();

  const { data, failure } = usePoll(`log ${filter}`, 1000, async (signal) => {
    for (let page = 1; ; page += 1) {
      const after = [...tails].map(([id, tail]) => `${id}:${tail.after}`).join();
      const nodes = await gather<Log>(`log?after=${after}&level=${level}&text=${encodeURIComponent(text)}&limit=${KEPT}`, signal);
      nodes.forEach((node) => extend(tails, node));
      if (page === MAX_PAGES || !nodes.some(({ report }) => report?.more)) return nodes;
    }
  });
  const lines = [...tails].flatMap(([id, tail]) => (isShown(id) ? tail.lines : [])).sort((a, b) => a.at_ms - b.at_ms).slice(-KEPT);

  useLayoutEffect(() => {
    if (follow && list.current) list.current.scrollTop = list.current.scrollHeight;
  }, [lines.length, lines.at(-1), follow]);

  const onScroll = () => {
    const element = list.current;
    if (element) setFollow(element.scrollHeight - element.scrollTop - element.clientHeight < 24);
  };

  return (
    <div class="log">
      <div class="heading">
        <h1>Log</h1>
        <Choice label="Minimum level" options={LEVELS} value={level} onChange={setLevel} />
      </div>
      <div class="tools">
        <Search label="Lines that contain" placeholder="Contains …  ( / )" value={text} onInput={setText} />
        <NodeFilter nodes={data ?? []} />
        <button type="button" class="quiet" aria-pressed={follow} onClick={() => setFollow(!follow)}>
          {follow ? "Following" : "Follow"}
        </button>
      </div>
      <Trouble failure={failure} />
      <MissingReports nodes={data?.filter(({ id }) => isShown(id)) ?? []} />
      {data?.some(({ id, report }) => isShown(id) && report?.more) && <p class="notice" role="status">Newer lines are still loading.</p>}
      {data !== undefined && lines.length === 0 && <Empty>No such line among the last {KEPT}.</Empty>}
      {lines.length > 0 && (
        <ol ref={list} class="lines" tabIndex={0} onScroll={onScroll} aria-label="Lines">
          {lines.map((line) => (
            <li key={line.key} class={line.level}>
              <time title={dateTime(line.at_ms)}>{time(line.at_ms)}</time>
              <b>{line.node}</b>
              <b>{line.level}</b>
              <span>{visible(line.text)}</span>
            </li>
          ))}
        </ol>
      )}
    </div>
  );
}
