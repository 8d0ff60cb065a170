// The elements of a hash, list, set, sorted set or stream, a page at a time.

import type { JSX } from "preact";
import { useMemo, useRef, useState } from "preact/hooks";

import { type Collection, type CollectionType, type Element, getIfChanged } from "../api";
import { asText, ofJson, shown, visible } from "../bytes";
import { type Edit, addition, change, removal } from "../edits";
import { dateTime, many, size } from "../format";
import { indented } from "../json";
import { Choice, type Column, Empty, Table, Trouble } from "../parts";
import { usePoll } from "../poll";
import { type Matches, SCANS, scan } from "../scan";
import { ElementDialog } from "./edit";

const PAGE = 50;
/** Bytes or characters that are drawn of one element. */
const MOST_SHOWN = 16 * 1024;
/** Bytes that are downloaded of it. JSON is indented only if it is whole. */
const MOST_LOADED = 512 * 1024;

export const NOUNS: Record<CollectionType, [one: string, several: string]> = {
  hash: ["field", "fields"],
  list: ["element", "elements"],
  set: ["member", "members"],
  zset: ["member", "members"],
  stream: ["entry", "entries"],
};

type Order = "forward" | "reverse";

const ORDERS: Partial<Record<CollectionType, [Order, string][]>> = {
  zset: [["forward", "Lowest first"], ["reverse", "Highest first"]],
  stream: [["reverse", "Newest first"], ["forward", "Oldest first"]],
};

type View = "json" | "text";

/** `path` is the collection's route. `summary` is its latest first page, which has the size. */
export function Elements({ path, summary, keyspace, name, onChange }: {
  path: string;
  summary: Collection;
  keyspace: string;
  name: Uint8Array;
  onChange: () => void;
}): JSX.Element {
  // The cursors that led to this page; the first page has none.
  const [cursors, setCursors] = useState<string[]>([]);
  const [view, setView] = useState<View>("json");
  const { type } = summary;
  const orders = ORDERS[type];
  const [order, setOrder] = useState<Order>(type === "stream" ? "reverse" : "forward");
  const [edit, setEdit] = useState<Edit>();
  const [filter, setFilter] = useState("");
  const cursor = cursors.at(-1) ?? "";
  const address = `${path}?limit=${PAGE}&max_bytes=${MOST_LOADED}&reverse=${order === "reverse"}&cursor=${encodeURIComponent(cursor)}`;
  const last = useRef<{ address: string; page: Collection | undefined } | null>(null);
  // A search takes many requests, so it is repeated less often.
  const { data: page, failure, refresh } = usePoll<Matches | undefined>(`${address} ${filter}`, filter ? 30_000 : 3000, async (signal) => {
    if (filter) return scan(keyspace, name, type, filter, cursor, signal);
    const known = last.current?.address === address ? last.current.page : undefined;
    last.current = { address, page: (await getIfChanged<Collection>(address, known?.version, signal)) ?? known };
    return last.current.page;
  });
  const next = page?.cursor;
  // An element that was cut would be saved cut, or name another one.
  const actions = (one: Element) => !one.field_length && !one.value_length && (
    <>
      {type !== "set" && type !== "stream" && <button type="button" class="quiet" onClick={() => setEdit(change(type, name, one))}>Change …</button>}
      <button type="button" class="quiet" onClick={() => setEdit(removal(type, name, one))}>Remove …</button>
    </>
  );
  return (
    <>
      <div class="heading">
        <Choice<View> label="Show as" options={[["text", "Text"], ["json", "JSON"]]} value={view} onChange={setView} />
        {orders && !filter && <Choice label="Order" options={orders} value={order} onChange={(chosen) => { setOrder(chosen); setCursors([]); }} />}
        <button type="button" onClick={() => setEdit(addition(type, name))}>Add …</button>
        <span class="muted">{many(summary.size, ...NOUNS[summary.type])}</span>
      </div>
      {SCANS[type] && (
        <div class="tools">
          <input aria-label={`Search ${NOUNS[type][1]}`} placeholder={`Search ${NOUNS[type][1]}: prefix or *glob*`} spellcheck={false} autocomplete="off"
            value={filter} onInput={(event) => { setFilter(event.currentTarget.value); setCursors([]); }} />
        </div>
      )}
      {edit && <ElementDialog keyspace={keyspace} edit={edit} onDone={() => { refresh(); onChange(); }} onClose={() => setEdit(undefined)} />}
      <Trouble failure={failure} />
      {!page && !failure && <Empty>Loading …</Empty>}
      {page && page.elements.length > 0 && (
        <div key={address} class="elements" tabIndex={0}>
          <Table label="Elements" columns={[...columns(page.type, view), { name: "Actions", figure: true, cell: actions }]} rows={page.elements} id={(one) => page.elements.indexOf(one)} />
        </div>
      )}
      {page?.elements.length === 0 && <Empty>No {filter ? "matches" : "elements"} on this page.{filter && next && " Next continues the search."}</Empty>}
      {(next || cursors.length > 0) && (
        <div class="actions">
          <button type="button" disabled={cursors.length === 0} onClick={() => setCursors(cursors.slice(0, -1))}>
            Previous
          </button>
          <button type="button" disabled={!next} onClick={() => next && setCursors([...cursors, next])}>
            Next
          </button>
          <span class="muted">Page {cursors.length + 1}</span>
        </div>
      )}
    </>
  );
}

function columns(type: CollectionType, view: View): Column<Element>[] {
  const value = (one: Element): JSX.Element => <Value element={one} view={view} />;
  switch (type) {
    case "hash":
      return [{ name: "Field", cell: field }, { name: "Value", cell: value }];
    case "list":
      return [{ name: "Index", cell: (one) => one.index }, { name: "Value", cell: value }];
    case "set":
      return [{ name: "Member", cell: value }];
    case "zset":
      return [{ name: "Member", cell: value }, { name: "Score", figure: true, cell: (one) => one.score }];
    case "stream": {
      const fields = (entry: Element): JSX.Element => (
        <dl class="facts">{entry.fields?.map((one) => [<dt key="field">{field(one)}</dt>, <dd key="value">{value(one)}</dd>])}</dl>
      );
      return [{ name: "ID", cell: entryId }, { name: "Fields", cell: fields }];
    }
  }
}

/** Generated ids begin with their time. Ids outside this century were chosen by a client. */
function entryId({ id = "" }: Element): JSX.Element {
  const ms = Number.parseInt(id, 10);
  return <div><code>{id}</code>{ms >= Date.UTC(2000) && ms < Date.UTC(2100) && <time class="muted">{dateTime(ms)}</time>}</div>;
}

function field(element: Element): JSX.Element {
  const bytes = ofJson(element.field, element.field_base64);
  return <code>{shown(bytes.subarray(0, MOST_SHOWN))}{bytes.length > MOST_SHOWN && " …"}</code>;
}

function Value({ element: { value, value_base64: base64, value_length: whole }, view }: { element: Element; view: View }): JSX.Element {
  const { content, length } = useMemo(() => {
    const bytes = ofJson(value, base64);
    const text = asText(bytes);
    if (text === null) return { content: shown(bytes.subarray(0, MOST_SHOWN + 1)), length: bytes.length };
    return { content: (view === "json" && indented(text, MOST_SHOWN)) || text, length: bytes.length };
  }, [value, base64, view]);
  return (
    <div>
      {length === 0 ? <span class="muted">empty</span> : <pre>{visible(content.slice(0, MOST_SHOWN))}</pre>}
      {content.length > MOST_SHOWN && <p class="muted">Only the beginning of {size(whole ?? length)} is shown.</p>}
    </div>
  );
}
