// Browse keys by prefix, and open one.

import { useEffect, useState } from "preact/hooks";

import { Failure, type Item, type Keyspace, type Page, get } from "../api";
import { inPath, ofJson, ofPath, ofText, shown } from "../bytes";
import { size } from "../format";
import { Choice, Empty, Search, Trouble } from "../parts";
import { go, to, useRoute } from "../route";
import { Key } from "./key";

const PAGE = 100;
/** How long somebody must rest before what was typed is asked for. */
const REST_MS = 150;

interface Listed {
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
  if (!keyspace) return <Empty>There is no keyspace {wanted || "yet"}.</Empty>;
  const address = (more: Record<string, string | undefined>) => to("keys", { ks: keyspace.name, prefix, ...more });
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
              onChange={(chosen) => go(to("keys", { ks: chosen, prefix }))}
            />
          )}
        </div>
        <List
          key={keyspace.name}
          keyspace={keyspace.name}
          prefix={prefix}
          opened={opened}
          address={(key) => address({ key })}
          onPrefix={(typed) => history.replaceState(null, "", to("keys", { ks: keyspace.name, prefix: typed, key: opened ?? undefined }))}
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

function List({ keyspace, prefix, opened, address, onPrefix, create }: {
  keyspace: string;
  prefix: string;
  opened: string | null;
  address: (key: string) => string;
  onPrefix: (prefix: string) => void;
  create: string;
}) {
  const [typed, setTyped] = useState(prefix);
  const [listed, setListed] = useState<Listed>();
  const [failure, setFailure] = useState<Failure>();
  const [turn, setTurn] = useState(0);

  const load = async (cursor: string, before: Item[], signal?: AbortSignal) => {
    const query = `prefix=${inPath(ofText(typed))}&limit=${PAGE}&cursor=${encodeURIComponent(cursor)}`;
    try {
      const page = await get<Page>(`/v1/keyspaces/${encodeURIComponent(keyspace)}/keys?${query}`, signal);
      setListed({ items: [...before, ...page.keys], cursor: page.cursor });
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
  }, [typed, turn]);

  // What was written or deleted beside the list shows in it.
  useEffect(() => {
    const look = () => setTurn((count) => count + 1);
    window.addEventListener("written", look);
    return () => window.removeEventListener("written", look);
  }, []);

  const cursor = listed?.cursor;
  return (
    <>
      <div class="tools">
        <Search
          label="Key prefix"
          placeholder="Prefix …  ( / )"
          value={typed}
          onInput={(value) => {
            setTyped(value);
            onPrefix(value);
          }}
        />
        <button type="button" class="quiet" onClick={() => setTurn((count) => count + 1)}>
          Refresh
        </button>
        <a class="button" href={create}>
          New key
        </a>
      </div>
      <Trouble failure={failure} />
      {listed && (
        <ul class="list">
          {listed.items.map((item) => {
            const bytes = ofJson(item.key, item.key_base64);
            const path = inPath(bytes);
            return (
              <li key={path}>
                <a href={address(path)} aria-current={path === opened ? "true" : undefined}>
                  <code>{shown(bytes)}</code>
                  <span class="muted">{size(item.value_length)}</span>
                </a>
              </li>
            );
          })}
        </ul>
      )}
      {listed?.items.length === 0 && (
        <Empty>{typed ? `No key begins with “${typed}”.` : "This keyspace is empty."}</Empty>
      )}
      {cursor && (
        <button type="button" class="more" onClick={() => void load(cursor, listed?.items ?? [])}>
          Show more
        </button>
      )}
    </>
  );
}
