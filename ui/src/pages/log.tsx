// The last lines of the node's log, as they are written.

import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";

import { type Log, type LogLine, get } from "../api";
import { visible } from "../bytes";
import { dateTime, time } from "../format";
import { Choice, Empty, Search, Trouble } from "../parts";
import { usePoll } from "../poll";

/** How many lines are kept in the page. */
const KEPT = 1000;

const LEVELS = [
  ["error", "Errors"],
  ["warn", "Warnings"],
  ["info", "Info"],
  ["trace", "All"],
] as const;
type Level = (typeof LEVELS)[number][0];

export function LogPage({ name }: { name: string }) {
  const [level, setLevel] = useState<Level>("info");
  const [text, setText] = useState("");
  const [follow, setFollow] = useState(true);
  const [lines, setLines] = useState<LogLine[]>([]);
  const seen = useRef(0);
  const list = useRef<HTMLOListElement>(null);
  const filter = `${level} ${text}`;

  useEffect(() => {
    seen.current = 0;
    setLines([]);
  }, [filter]);

  const { data, failure } = usePoll(`log ${filter}`, 1000, async (signal) => {
    const query = `after=${seen.current}&level=${level}&text=${encodeURIComponent(text)}&limit=${KEPT}`;
    const log = await get<Log>(`/v1/log?${query}`, signal);
    // A node that was started again counts from one.
    const restarted = log.newest < seen.current;
    seen.current = restarted ? 0 : log.newest;
    if (restarted) setLines([]);
    else if (log.lines.length > 0) setLines((before) => [...before, ...log.lines].slice(-KEPT));
    return log.newest;
  });

  useLayoutEffect(() => {
    if (follow && list.current) list.current.scrollTop = list.current.scrollHeight;
  }, [lines, follow]);

  const onScroll = () => {
    const element = list.current;
    if (element) setFollow(element.scrollHeight - element.scrollTop - element.clientHeight < 24);
  };

  return (
    <div class="log">
      <div class="heading">
        <h1>Log of {name}</h1>
        <Choice label="Minimum level" options={LEVELS} value={level} onChange={setLevel} />
      </div>
      <div class="tools">
        <Search label="Lines that contain" placeholder="Contains …  ( / )" value={text} onInput={setText} />
        <button type="button" class="quiet" aria-pressed={follow} onClick={() => setFollow(!follow)}>
          {follow ? "Following" : "Follow"}
        </button>
      </div>
      <Trouble failure={failure} />
      {data !== undefined && lines.length === 0 && <Empty>No such line among the last {KEPT}.</Empty>}
      {lines.length > 0 && (
        <ol ref={list} class="lines" tabIndex={0} onScroll={onScroll} aria-label="Lines">
          {lines.map((line) => (
            <li key={line.number} class={line.level}>
              <time title={dateTime(line.at_ms)}>{time(line.at_ms)}</time>
              <b>{line.level}</b>
              <span>{visible(line.text)}</span>
            </li>
          ))}
        </ol>
      )}
    </div>
  );
}
