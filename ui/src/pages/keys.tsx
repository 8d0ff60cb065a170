// Browse keys by prefix, and open one.

import { useEffect, useMemo, useState } from "preact/hooks";

import { Failure, type Item, type Keyspace, type Page, get } from "../api";
import { inPath, ofJson, ofPath, ofText, shown } from "../bytes";
import { many, size } from "../format";
import { grouped, levels, sorted } from "../groups";
import { Badge, Choice, Empty, Search, Trouble } from "../parts";
import { go, replace, to, useRoute } from "../route";
import { Key } from "./key";

const PAGE = 1000;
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
  const opened = parameters.get("key");
  const creating = parameters.has("new");
  const view = parameters.get("view") === "flat" ? "flat" : undefined;
  if (!keyspace) return <Empty>There is no keyspace {wanted || "yet"}.</Empty>;
  const address = (more: Record<string, string | undefined>) => to("keys", { ks: keyspace.name, prefix, view, ...more });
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
              onChange={(chosen) => go(to("keys", { ks: chosen, prefix, view }))}
            />
          )}
        </div>
        <List
          key={keyspace.name}
          keyspace={keyspace.name}
          prefix={prefix}
          opened={opened}
          flat={view === "flat"}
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

function List({ keyspace, prefix, opened, flat, address, create }: {
  keyspace: string;
  prefix: string;
  opened: string | null;
  flat: boolean;
  address: (changed: Record<string, string | undefined>) => string;
  create: string;
}) {
  const [listed, setListed] = useState<Listed>();
  const [failure, setFailure] = useState<Failure>();
  const [turn, setTurn] = useState(0);

  const load = async (cursor: string, before: Item[], signal?: AbortSignal) => {
    const query = `prefix=${inPath(ofText(prefix))}&limit=${PAGE}&cursor=${encodeURIComponent(cursor)}`;
    try {
      const page = await get<Page>(`/v1/keyspaces/${encodeURIComponent(keyspace)}/keys?${query}`, signal);
      const loaded = { prefix, items: [...before, ...page.keys], cursor: page.cursor };
      // A further page is dropped if the list has moved on meanwhile.
      setListed((present) => (cursor && (present?.cursor !== cursor || present.prefix !== prefix) ? present : loaded));
      setFailure(undefined);
    } catch (error) {
      if (error instanceof Failure) setFailure(error);
    }
  };

  useEffect(() => {
    const ending = new AbortController();
    const timer = window.setTimeout(() => void load("", [], ending.signal), listed ? REST_MS : 0);
    return () => {
      window.clearTimeout(timer);
      ending.abort();
    };
  }, [prefix, turn]);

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
          label="Key prefix"
          placeholder="Prefix …  ( / )"
          value={prefix}
          onInput={(typed) => replace(address({ prefix: typed }))}
        />
        <button type="button" class="quiet" onClick={() => setTurn((count) => count + 1)}>
          Refresh
        </button>
        <a class="button" href={create}>
          New key
        </a>
      </div>
      <div class="heading">
        <div class="levels" role="navigation" aria-label="Prefix">
          <a href={address({ prefix: undefined })}>All keys</a>
          {levels(prefix).map((level) => (
            <a key={level.prefix} href={address({ prefix: level.prefix })}>
              <code>{shown(ofText(level.name))}</code>
            </a>
          ))}
        </div>
        <Choice
          label="List"
          options={[["grouped", "Grouped"], ["flat", "Flat"]]}
          value={flat ? "flat" : "grouped"}
          onChange={(chosen) => replace(address({ view: chosen === "flat" ? chosen : undefined }))}
        />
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
                  {item.type === "string" && <span class="muted">{size(item.value_length)}</span>}
                  <Badge type={item.type} />
                </a>
              </li>
            );
          })}
        </ul>
      )}
      {listed?.items.length === 0 && (
        <Empty>{listed.prefix ? `No key begins with “${listed.prefix}”.` : "This keyspace is empty."}</Empty>
      )}
      {cursor && (
        <div class="actions">
          <button type="button" disabled={listed.prefix !== prefix} onClick={() => void load(cursor, listed.items)}>
            Show more
          </button>
          <span class="muted">{many(listed.items.length, "key")} loaded; there may be other keys and groups.</span>
        </div>
      )}
    </>
  );
}
