// The keys that a search has found, and selecting them.

import type { JSX } from "preact";
import { useMemo, useState } from "preact/hooks";

import { grantsIn, may, prefixesWith, useCaller } from "../../access";
import { type Item, type Page, nameOf } from "../../api/keys";
import { inPath, ofPath, ofText, shown } from "../../bytes";
import { exact, many, size, span, time } from "../../format";
import { Incomplete, Loaded } from "../../loaded";
import { Badge, Empty, KeyName } from "../../parts";
import { usePagedQuery } from "../../query";
import { BulkDelete } from "./bulk-dialog";
import { grouped, sorted } from "./groups";
import { type Filter, fixedPrefix, search } from "./search";
import { CollectionSize } from "./size";

/** The address of the Keys page with some parameters changed. */
export type Address = (changed: Record<string, string | undefined>) => string;

interface Props {
  keyspace: string;
  filter: Filter;
  flat: boolean;
  opened: string | undefined;
  address: Address;
}

export function List({ keyspace, filter, flat, opened, address }: Props): JSX.Element {
  const caller = useCaller();
  // The list is not polled, so it is loaded again when the user's permissions change.
  const query = usePagedQuery<Page>(["keys", keyspace, filter, grantsIn(caller, keyspace)], (cursor, signal) => search(keyspace, filter, cursor, signal));
  const [selected, setSelected] = useState<ReadonlySet<string>>(new Set());
  const [deleting, setDeleting] = useState<Filter | Uint8Array[]>();
  const mayDelete = prefixesWith(grantsIn(caller, keyspace), "delete").length > 0;
  const items = useMemo(() => [...new Map(query.data?.flatMap(({ keys }) => keys).map((item) => [inPath(nameOf(item)), item])).values()], [query.data]);
  const rows = useMemo(() => (flat ? { groups: [], items: sorted(items) } : grouped(items, filter.text)), [items, flat]);
  const selectable = useMemo(() => {
    return new Set(rows.items.map(nameOf).filter((name) => may(caller, { keyspace, name }, "delete")).map(inPath));
  }, [rows, JSON.stringify(grantsIn(caller, keyspace))]);
  // Only what is on the screen counts as selected.
  const chosen = [...selected].filter((path) => selectable.has(path));
  const toggle = (path: string) => setSelected(new Set(selected.has(path) ? chosen.filter((one) => one !== path) : [...chosen, path]));
  const isPartial = Boolean(query.data?.at(-1)?.cursor);
  const isAll = chosen.length > 0 && chosen.length === selectable.size;
  return (
    <>
      <Loaded query={query} what="the keys">
        {() => (
          <>
            <p class="muted">As of {time(query.loadedMs)}.</p>
            {isPartial && (
              <Incomplete>
                <span><b>This list is incomplete.</b> The search paused after {many(items.length, "key")}. It does not go by name, so keys may be missing anywhere in the list.</span>
                <button type="button" disabled={query.busy} onClick={query.loadMore}>{query.busy ? "Searching …" : "Show more"}</button>
              </Incomplete>
            )}
            {items.length === 0 && !isPartial && <Empty>{may(caller, { keyspace, name: ofText(fixedPrefix(filter)) }, "scan") ? nothing(filter) : "None of the keys that you may list matches."}</Empty>}
            {mayDelete && (items.length > 0 || isPartial) && (
              <div class="actions selection">
                {selectable.size > 0 && (
                  <label class="check">
                    <input type="checkbox" checked={isAll} indeterminate={chosen.length > 0 && !isAll} onChange={() => setSelected(isAll ? new Set() : selectable)} />
                    Select all
                  </label>
                )}
                {chosen.length > 0 && <button type="button" onClick={() => setDeleting(chosen.map(ofPath))}>Delete {exact(chosen.length)} selected …</button>}
                {chosen.length === 0 && (filter.text || filter.type) && <button type="button" class="quiet" onClick={() => setDeleting(filter)}>Delete all matches …</button>}
              </div>
            )}
            {items.length > 0 && (
              <ul class={selectable.size > 0 ? "list selectable" : "list"}>
                {rows.groups.map((group) => (
                  <li key={`group ${group.prefix}`}>
                    <a class="group" href={address({ prefix: group.prefix })}>
                      <code>{group.prefix}</code>
                      <span class="muted">{isPartial ? "at least " : ""}{many(group.keys, "key")}</span>
                    </a>
                  </li>
                ))}
                {rows.items.map((item) => {
                  const name = nameOf(item);
                  const path = inPath(name);
                  return (
                    <li key={path}>
                      {selectable.has(path) && <input type="checkbox" aria-label={`Select ${shown(name)}`} checked={selected.has(path)} onChange={() => toggle(path)} />}
                      <a href={address({ key: path })} aria-current={path === opened ? "true" : undefined}>
                        <KeyName name={name} />
                        <Details keyspace={keyspace} name={name} item={item} />
                      </a>
                    </li>
                  );
                })}
              </ul>
            )}
          </>
        )}
      </Loaded>
      {deleting && <BulkDelete keyspace={keyspace} source={deleting} onDone={() => setSelected(new Set())} onClose={() => setDeleting(undefined)} />}
    </>
  );
}

function nothing({ text, glob, type }: Filter): string {
  if (glob || type) return "No key matches.";
  return text ? `No key begins with “${text}”.` : "This keyspace is empty.";
}

function Details({ keyspace, name, item }: { keyspace: string; name: Uint8Array; item: Item }): JSX.Element {
  const leftS = item.expires_at_ms && (item.expires_at_ms - Date.now()) / 1000;
  return (
    <>
      {leftS !== undefined && <span class="muted">{leftS > 0 ? `TTL ${span(leftS)}` : "expired"}</span>}
      {item.type === "string" ? <span class="muted">{size(item.value_length)}</span> : <CollectionSize target={{ keyspace, name }} version={item.version} />}
      <Badge type={item.type} />
    </>
  );
}
