// Lines over time.

import { useEffect, useRef, useState } from "preact/hooks";
import uPlot from "uplot";
import "uplot/dist/uPlot.min.css";

import { short, time } from "./format";
import { useDark } from "./theme";

export interface Line {
  name: string;
  /** The name of a colour of the style sheet. */
  colour: string;
  values: (number | null)[];
}

interface Props {
  title: string;
  /** In seconds since 1970, rising. */
  times: number[];
  /** The longest time span that is drawn. */
  seconds: number;
  lines: Line[];
  format: (value: number) => string;
}

const HEIGHT = 168;
/** The shortest time span that is drawn, in seconds. */
const LEAST = 60;
/** Distances between ticks. Labels show whole numbers and whole seconds, so finer ones would repeat. */
const VALUE_STEPS = Array.from({ length: 13 }, (_, power) => [1, 2, 5].map((step) => step * 10 ** power)).flat();
const TIME_STEPS = [1, 5, 10, 15, 30, 60, 120, 300, 600, 1800, 3600, 7200, 10_800, 21_600, 43_200];

/** A colour of the style sheet as the canvas wants it. */
function colour(name: string): string {
  const probe = document.createElement("i");
  probe.className = `probe ${name}`;
  document.body.append(probe);
  const found = getComputedStyle(probe).color;
  probe.remove();
  return found;
}

/** Minutes, and seconds where they tell something. */
function clock(at: number, splits: number[]): string {
  const full = time(at * 1000);
  return splits.every((split) => split % 60 === 0) ? full.slice(0, 5) : full;
}

export function Chart({ title, times, seconds, lines, format }: Props) {
  const place = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot | null>(null);
  const [at, setAt] = useState<number | null>(null);
  const dark = useDark();
  const data: uPlot.AlignedData = [times, ...lines.map((line) => line.values)];
  const latest = useRef(data);
  latest.current = data;
  const names = lines.map((line) => line.name).join();

  useEffect(() => {
    const element = place.current;
    if (!element) return undefined;
    const [text, grid] = [colour("muted"), colour("hairline")];
    const axis = { stroke: text, font: "11px system-ui, sans-serif", ticks: { show: false } };
    const options: uPlot.Options = {
      width: element.clientWidth,
      height: HEIGHT,
      legend: { show: false },
      padding: [8, 26, 0, 0],
      scales: {
        x: { range: (_, start, end) => [end - Math.min(Math.max(end - start, LEAST), seconds), end] },
        y: { range: (_, __, most) => [0, Math.max(most * 1.15, 1)] },
      },
      axes: [
        { ...axis, size: 24, grid: { show: false }, space: 90, incrs: TIME_STEPS, values: (_, splits) => splits.map((at) => clock(at, splits)) },
        { ...axis, size: 58, grid: { stroke: grid, width: 1 }, space: 36, incrs: VALUE_STEPS, values: (_, splits) => splits.map((value) => (value === 0 ? "0" : short(format(value)))) },
      ],
      series: [{}, ...lines.map((line, index) => ({
        label: line.name,
        stroke: colour(line.colour),
        width: 1.5,
        points: { show: false },
        ...(index === 0 ? { fill: colour(`${line.colour}-wash`) } : {}),
      }))],
      cursor: { y: false, points: { size: 6 }, drag: { x: false, y: false } },
      hooks: { setCursor: [(self) => setAt(self.cursor.idx ?? null)] },
    };
    const drawn = new uPlot(options, latest.current, element);
    plot.current = drawn;
    const watcher = new ResizeObserver(() => drawn.setSize({ width: element.clientWidth, height: HEIGHT }));
    watcher.observe(element);
    return () => {
      watcher.disconnect();
      drawn.destroy();
      plot.current = null;
    };
  }, [dark, names, seconds]);

  useEffect(() => plot.current?.setData(latest.current), [times]);

  const index = at ?? times.length - 1;
  const moment = times[index];
  return (
    <figure class="chart">
      <figcaption>
        <h2>{title}</h2>
        <span class="legend">
          {lines.map((line) => (
            <span key={line.name}>
              <i class={`swatch ${line.colour}`} aria-hidden="true" />
              {line.name} <b>{moment === undefined ? "–" : format(line.values[index] ?? 0)}</b>
            </span>
          ))}
          <time>{at !== null && moment !== undefined ? time(moment * 1000) : "latest"}</time>
        </span>
      </figcaption>
      <div ref={place} class="plot" />
    </figure>
  );
}

/** A small line without axes. */
export function Spark({ values, label }: { values: number[]; label: string }) {
  const most = Math.max(...values, 1);
  const step = 100 / Math.max(values.length - 1, 1);
  const points = values.map((value, at) => `${(at * step).toFixed(2)},${(23 - (value / most) * 21).toFixed(2)}`);
  return (
    <svg class="spark" viewBox="0 0 100 24" preserveAspectRatio="none" role="img" aria-label={label}>
      {points.length > 1 && <polyline points={points.join(" ")} />}
    </svg>
  );
}
