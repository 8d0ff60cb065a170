// Browse keys by prefix, pattern and type, and open one.

import { useEffect, useMemo, useRef, useState } from "preact/hooks";

import { Failure, type Item, type Keyspace } from "../api";
import { inPath, ofJson, ofPath, ofText, shown } from "../bytes";
import { many, size, span } from "../format";
import { grouped, levels, sorted } from "../groups";
import { Badge, Choice, Empty, Search, Trouble } from "../parts";
import { go, replace, to, useRoute } from "../route";
import { isGlob, search } from "../search";
import { Key } from "./key";
import { CollectionSize } from "./size";

const TYPES = ["string", "hash", "list", "set", "zset", "stream"];
/** How long somebody must rest before what was typed is asked for. */
const REST_MS = 150;

interface Listed {
  prefix: string;
  items: Item[];
  cursor: string | null;
}

export function Keys({ keyspaces }: { keyspaces: Keyspace[] }) {
  const { parameters } = useRoute();
  const wanted = parameters.get("ks");
  // No fallback for a dropped keyspace: an open key would turn into its namesake in another one.
  const keyspace = wanted ? keyspaces.find((one) => one.name === wanted) : keyspaces[0];
  const prefix = parameters.get("prefix") ?? "";
  // Apart from the prefix, because the name of a group may contain `*`.
  const match = parameters.get("match") ?? "";
  const type = parameters.get("type") ?? "";
  const opened = parameters.get("key");
  const creating = parameters.has("new");
  const view = parameters.get("view") === "flat" ? "flat" : undefined;
  if (!keyspace) return <Empty>There is no keyspace {wanted || "yet"}.</Empty>;
  const address = (more: Record<string, string | undefined>) => to("keys", { ks: keyspace.name, prefix, match, type, view, ...more });
  return (
    <div class={`keys${opened || creating ? " opened" : ""}`}>
      <section class="browser" aria-label="Keys">
        <div class="heading">
          <h1>Keys</h1>
          {keyspaces.length > 1 && (
            <Choice
              label="Keyspace"
              options={keyspaces.map((one) => [one.name, one.name] as const)}
              value={keyspace.name}
              onChange={(chosen) => go(to("keys", { ks: chosen, prefix, match, type, view }))}
            />
          )}
        </div>
        <List
          key={keyspace.name}
          keyspace={keyspace.name}
          prefix={prefix}
          match={match}
          type={type}
          opened={opened}
          flat={view === "flat" || match !== ""}
          address={(changed) => address({ key: opened ?? undefined, ...changed })}
          create={address({ new: "1" })}
        />
      </section>
      {(opened || creating) && (
        <Key
          key={`${keyspace.name}/${opened ?? ""}`}
          keyspace={keyspace}
          name={opened ? ofPath(opened) : null}
          back={address({})}
          address={(key) => address({ key: inPath(key) })}
        />
      )}
    </div>
  );
}

function List({ keyspace, prefix, match, type, opened, flat, address, create }: {
  keyspace: string;
  prefix: string;
  match: string;
  type: string;
  opened: string | null;
  flat: boolean;
  address: (changed: Record<string, string | undefined>) => string;
  create: string;
}) {
  const [listed, setListed] = useState<Listed>();
  const [failure, setFailure] = useState<Failure>();
  const [turn, setTurn] = useState(0);
  const [busy, setBusy] = useState(true);
  const ending = useRef(new AbortController());

  const load = async (cursor: string, before: Item[]) => {
    const { signal } = ending.current;
    setBusy(true);
    setFailure(undefined);
    try {
      for await (const page of search(keyspace, match || prefix, match !== "", type, cursor, signal)) {
        setListed({ prefix, items: [...before, ...page.keys], cursor: page.cursor });
      }
    } catch (error) {
      if (error instanceof Failure) setFailure(error);
      // What is listed may be the result of another search.
      if (!cursor && !signal.aborted) setListed(undefined);
    }
    if (!signal.aborted) setBusy(false);
  };

  useEffect(() => {
    ending.current = new AbortController();
    setBusy(true);
    const timer = window.setTimeout(() => void load("", []), listed ? REST_MS : 0);
    return () => {
      window.clearTimeout(timer);
      ending.current.abort();
    };
  }, [prefix, match, type, turn]);

  // What was written or deleted beside the list shows in it.
  useEffect(() => {
    const look = () => setTurn((count) => count + 1);
    window.addEventListener("written", look);
    return () => window.removeEventListener("written", look);
  }, []);

  const cursor = listed?.cursor;
  const rows = useMemo(() => {
    return listed && (flat ? { groups: [], items: sorted(listed.items) } : grouped(listed.items, listed.prefix));
  }, [listed, flat]);
  return (
    <>
      <div class="tools">
        <Search
          label="Key prefix or pattern"
          placeholder="Prefix or user:* …  ( / )"
          value={match || prefix}
          onInput={(typed) => replace(address(isGlob(typed) ? { prefix: "", match: typed } : { prefix: typed, match: "" }))}
        />
        <select aria-label="Type" value={type} onChange={(event) => replace(address({ type: event.currentTarget.value }))}>
          <option value="">All types</option>
          {TYPES.map((one) => <option key={one} value={one}>{one}</option>)}
        </select>
        <button type="button" class="quiet" onClick={() => setTurn((count) => count + 1)}>
          Refresh
        </button>
        <a class="button" href={create}>
          New key
        </a>
      </div>
      <div class="heading">
        <div class="levels" role="navigation" aria-label="Prefix">
          <a href={address({ prefix: undefined, match: undefined })}>All keys</a>
          {levels(prefix).map((level) => (
            <a key={level.prefix} href={address({ prefix: level.prefix })}>
              <code>{shown(ofText(level.name))}</code>
            </a>
          ))}
        </div>
        {!match && (
          <Choice
            label="List"
            options={[["grouped", "Grouped"], ["flat", "Flat"]]}
            value={flat ? "flat" : "grouped"}
            onChange={(chosen) => replace(address({ view: chosen === "flat" ? chosen : undefined }))}
          />
        )}
      </div>
      <Trouble failure={failure} />
      {rows && (
        <ul class="list">
          {rows.groups.map((group) => (
            <li key={`group ${group.prefix}`}>
              <a class="group" href={address({ prefix: group.prefix })}>
                <code>{group.prefix}</code>
                <span class="muted">{cursor ? "at least " : ""}{many(group.keys, "key")}</span>
              </a>
            </li>
          ))}
          {rows.items.map((item) => {
            const bytes = ofJson(item.key, item.key_base64);
            const path = inPath(bytes);
            return (
              <li key={path}>
                <a href={address({ key: path })} aria-current={path === opened ? "true" : undefined}>
                  <code>{shown(bytes)}</code>
                  {item.expires_at_ms && <span class="muted">TTL {span((item.expires_at_ms - Date.now()) / 1000)}</span>}
                  {item.type !== "string" && <CollectionSize path={`/v1/keyspaces/${encodeURIComponent(keyspace)}/collections/${path}`} version={item.version} />}
                  {item.type === "string" && <span class="muted">{size(item.value_length)}</span>}
                  <Badge type={item.type} />
                </a>
              </li>
            );
          })}
        </ul>
      )}
      {listed?.items.length === 0 && !cursor && !busy && (
        <Empty>{match || type ? "No key matches." : listed.prefix ? `No key begins with “${listed.prefix}”.` : "This keyspace is empty."}</Empty>
      )}
      {cursor && (
        <div class="actions">
          <button type="button" disabled={busy} onClick={() => void load(cursor, listed.items)}>
            {busy ? "Searching …" : "Show more"}
          </button>
          <span class="muted">{many(listed.items.length, "key")} found so far; the search has not reached the end.</span>
        </div>
      )}
    </>
  );
}
