// Tables, and paging through their rows.

import type { ComponentChildren, JSX } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";

export interface Column<T> {
  name: string;
  /** Figures stand to the right, so that they can be compared. */
  figure?: boolean;
  cell: (row: T) => ComponentChildren;
}

/** Up to this width of the window, no table has room for columns. */
const PHONE_PX = 600;

/** Whether the table in the frame is too wide for it without breaking words. */
function useStacking() {
  const frame = useRef<HTMLDivElement>(null);
  const neededPx = useRef(0);
  const [stacked, setStacked] = useState(false);
  const measure = () => {
    const element = frame.current;
    if (!element || element.clientWidth === 0) return;
    if (!element.classList.contains("stacked")) neededPx.current = element.querySelector("table")?.offsetWidth ?? 0;
    setStacked(window.innerWidth <= PHONE_PX || neededPx.current > element.clientWidth + 1);
  };
  useLayoutEffect(measure);
  useLayoutEffect(() => {
    // Changing the layout within the observer's call would be reported as a loop.
    const observer = new ResizeObserver(() => requestAnimationFrame(measure));
    if (frame.current) observer.observe(frame.current);
    return () => observer.disconnect();
  }, []);
  return { frame, stacked };
}

/** A table that becomes a list of small tables where there is no room. */
export function Table<T>({ label, columns, rows, id = (_, at) => at }: {
  label: string;
  columns: Column<T>[];
  rows: T[];
  id?: (row: T, at: number) => string | number;
}): JSX.Element {
  const { frame, stacked } = useStacking();
  return (
    <div ref={frame} class={stacked ? "table stacked" : "table"}>
      <table aria-label={label}>
        <thead>
          <tr>{columns.map((column) => <th key={column.name} scope="col" class={column.figure ? "figure" : ""}>{column.name}</th>)}</tr>
        </thead>
        <tbody>
          {rows.map((row, at) => (
            <tr key={id(row, at)}>
              {columns.map((column) => <td key={column.name} data-name={column.name} class={column.figure ? "figure" : ""}>{column.cell(row)}</td>)}
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  );
}

/** `cursors` led to the present page; the first page has none. */
export function Pager<C>({ cursors, next, onChange }: { cursors: C[]; next: C | null | undefined; onChange: (cursors: C[]) => void }): JSX.Element | null {
  if (!next && cursors.length === 0) return null;
  return (
    <div class="actions">
      <button type="button" disabled={cursors.length === 0} onClick={() => onChange(cursors.slice(0, -1))}>Previous</button>
      <button type="button" disabled={!next} onClick={() => next && onChange([...cursors, next])}>Next</button>
      <span class="muted">Page {cursors.length + 1}</span>
    </div>
  );
}
