// The elements of a hash, list, set, sorted set or stream, a page at a time.

import type { JSX } from "preact";
import { useMemo, useState } from "preact/hooks";

import { may, useCaller } from "../../access";
import { refusal } from "../../api/failure";
import { getIfChanged } from "../../api/http";
import { type Collection, type CollectionType, type Element, type KeyRef, collectionPath } from "../../api/keys";
import { type Reply, command, plain } from "../../api/redis";
import { asText, inPath, ofJson, shown, startsWith, visible } from "../../bytes";
import { Failed, useChange } from "../../change";
import { dateTime, expiry, many, size, span } from "../../format";
import { indented } from "../../json";
import { Incomplete, Loaded, LoadedText } from "../../loaded";
import { Choice, Empty } from "../../parts";
import { type Query, useQuery } from "../../query";
import { type Column, Pager, Table } from "../../table";
import { toText } from "../../text";
import { setDraft } from "./drafts";
import { type Removal, blankInputs } from "./element-dialogs";
import { isChangeable, nameIn, readElement, seenIn } from "./elements";
import { POLL_MS, queryKey } from "./queries";
import { type Matches, SCANS, scan } from "./scan";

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

/** `summary` has the collection's type and size. */
export function Elements({ target, summary, onRemove }: { target: KeyRef; summary: Collection; onRemove: (removal: Removal) => void }): JSX.Element {
  const { type } = summary;
  const [cursors, setCursors] = useState<string[]>([]);
  const [view, setView] = useState<View>("json");
  const [order, setOrder] = useState<Order>(type === "stream" ? "reverse" : "forward");
  const [filter, setFilter] = useState("");
  const mayEdit = may(useCaller(), target, "write", "txn");
  const orders = ORDERS[type];
  const cursor = cursors.at(-1) ?? "";
  // A search takes many requests, so it is repeated less often.
  const query = useQuery<Matches>(queryKey(target, "elements", type, order, filter, cursor), filter ? 30_000 : POLL_MS, async (signal, known) => {
    if (filter) return scan(target.keyspace, target.name, type, filter, cursor, signal);
    const path = collectionPath(target, { limit: PAGE, max_bytes: MOST_LOADED, reverse: order === "reverse", cursor });
    return (await getIfChanged<Collection>(path, known?.version, signal)) ?? (known as Matches);
  });
  const next = query.data?.cursor;
  return (
    <>
      <div class="heading">
        <Choice<View> label="Show as" options={[["text", "Text"], ["json", "JSON"]]} value={view} onChange={setView} />
        {orders && !filter && <Choice label="Order" options={orders} value={order} onChange={(chosen) => { setOrder(chosen); setCursors([]); }} />}
        {mayEdit && <button type="button" onClick={() => setDraft(target, { kind: "add", type, creates: false, inputs: blankInputs(type) }, false)}>Add …</button>}
        <span class="muted">{many(summary.size, ...NOUNS[type])}</span>
      </div>
      {SCANS[type] && (
        <div class="tools">
          <input aria-label={`Search ${NOUNS[type][1]}`} placeholder={`Search ${NOUNS[type][1]}: prefix or *glob*`} spellcheck={false} autocomplete="off"
            value={filter} onInput={(event) => { setFilter(event.currentTarget.value); setCursors([]); }} />
        </div>
      )}
      <Loaded query={query} what="the elements">
        {(page) => (
          <>
            {filter && next && <Incomplete>The search has not reached the end. Next continues it.</Incomplete>}
            {page.elements.length === 0 && <Empty>No {filter ? "matches" : "elements"} on this page.</Empty>}
            {page.elements.length > 0 && <Rows key={`${order} ${cursor}`} target={target} page={page} view={view} mayEdit={mayEdit} onRemove={onRemove} />}
          </>
        )}
      </Loaded>
      <Pager cursors={cursors} next={next} onChange={setCursors} />
    </>
  );
}

interface Expiries {
  /** The version of the hash when they were read. */
  version: string | undefined;
  /** By the name of the field, as in a path. */
  atMs: Map<string, number>;
}

/** When the fields of a hash's page expire. Other types have none. */
function useFieldExpiries(target: KeyRef, { type, elements, version }: Matches): Query<Expiries> {
  const fields = type === "hash" ? elements.filter((one) => !one.field_length).map((one) => nameIn(type, one)) : [];
  const paths = useMemo(() => fields.map(inPath), [elements]);
  return useQuery<Expiries>(queryKey(target, "expiries", paths), POLL_MS, async (signal, known) => {
    if (known && version && known.version === version) return known;
    const words = ["HPEXPIRETIME", target.name, "FIELDS", String(fields.length), ...fields];
    const times = fields.length > 0 ? ((await command(target.keyspace, words, signal)) as Reply[]) : [];
    const expiring = paths.map((path, at) => [path, Number(plain(times[at]))] as const).filter(([, atMs]) => atMs > 0);
    return { version, atMs: new Map(expiring) };
  });
}

function Rows({ target, page, view, mayEdit, onRemove }: { target: KeyRef; page: Matches; view: View; mayEdit: boolean; onRemove: (removal: Removal) => void }): JSX.Element {
  const { type, elements } = page;
  const expiries = useFieldExpiries(target, page);
  const loading = useChange();
  const open = (element: Element, then: (removal: Removal) => void) => {
    const chosen = { target: { key: target, type, name: nameIn(type, element) }, seen: seenIn(type, element) };
    if (!isChangeable(type) || (!element.value_length && chosen.seen.value.length <= MOST_LOADED)) return then(chosen);
    // The page has only the beginning of a large value.
    void loading.run(async () => {
      const whole = await readElement(chosen.target);
      if (!whole || !startsWith(whole.value, chosen.seen.value)) throw refusal("Nothing was opened: the element has just changed.");
      then({ ...chosen, seen: whole });
    });
  };
  const edit = ({ target: { name }, seen }: Removal) => setDraft(target, { kind: "change", type, name, base: seen, value: toText(seen.value) }, false);
  // A name that was cut would name another element.
  const hasName = (one: Element) => !one.field_length && !(one.value_length && (type === "set" || type === "zset"));
  const actions = (one: Element) => hasName(one) && (
    <>
      {isChangeable(type) && <button type="button" class="quiet" onClick={() => open(one, edit)}>Change …</button>}
      <button type="button" class="quiet" onClick={() => open(one, onRemove)}>Remove …</button>
    </>
  );
  const ttl = (one: Element) => {
    const atMs = expiries.data?.atMs.get(inPath(nameIn(type, one)));
    return <span title={atMs ? expiry(atMs) : undefined}><LoadedText query={expiries}>{() => (atMs ? span((atMs - Date.now()) / 1000) : "–")}</LoadedText></span>;
  };
  const all = columns(type, view);
  if (expiries.data?.atMs.size || expiries.failure) all.push({ name: "TTL", figure: true, cell: ttl });
  if (mayEdit) all.push({ name: "Actions", figure: true, cell: actions });
  return (
    <>
      <Failed change={loading} />
      <div class="elements scroll" tabIndex={0}><Table label="Elements" columns={all} rows={elements} /></div>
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
