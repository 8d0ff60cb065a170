// Browse keys by prefix, pattern and type, and open one.

import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";

import { grantsIn, prefixesWith, useCaller } from "../../access";
import type { Keyspace } from "../../api/cluster";
import { inPath, ofPath, ofText, shown } from "../../bytes";
import { KeyspaceChoice, NoKeyspace, useKeyspace } from "../../keyspace";
import { Choice, Empty, KeyName, Search } from "../../parts";
import { refresh } from "../../query";
import { go, replace, to, useRoute } from "../../route";
import { NewKey, TYPES } from "./create";
import { useEditedDrafts } from "./drafts";
import { levels } from "./groups";
import { Key } from "./key";
import { type Address, List } from "./list";
import { type Filter, fixedPrefix, isGlob } from "./search";

/** How long somebody must rest before what was typed is asked for. */
const REST_MS = 150;

export function Keys({ keyspaces }: { keyspaces: Keyspace[] }): JSX.Element {
  const { parameters } = useRoute();
  const { name, keyspace } = useKeyspace(keyspaces);
  // `match` is apart from the prefix, because the name of a group may contain `*`.
  const [prefix = "", match = "", type = "", view = ""] = ["prefix", "match", "type", "view"].map((one) => parameters.get(one) ?? "");
  const opened = parameters.get("key") ?? undefined;
  const creating = parameters.has("new");
  const address: Address = (changed) => to("keys", { ks: name, prefix, match, type, view, ...changed });
  return (
    <>
      <Drafts keyspace={name} opened={creating ? null : opened} />
      <div class={keyspace && (opened !== undefined || creating) ? "keys opened" : "keys"}>
        <section class="browser" aria-label="Keys">
          <div class="heading">
            <h1>Keys</h1>
            <KeyspaceChoice keyspaces={keyspaces} name={name} onChange={(ks) => go(address({ ks }))} />
          </div>
          {!keyspace && <NoKeyspace name={name} />}
          {keyspace && (
            <Browser key={name} keyspace={name} filter={{ text: match || prefix, glob: match !== "", type }} flat={view === "flat"} opened={opened}
              address={(changed) => address({ key: creating ? undefined : opened, ...changed })} />
          )}
        </section>
        {keyspace && creating && <NewKey key={name} keyspace={keyspace} suggested={ofPath(opened ?? "")} back={address({})} address={(key) => address({ key: inPath(key) })} />}
        {keyspace && !creating && opened !== undefined && (
          <Key key={`${name}/${opened}`} keyspace={keyspace} name={ofPath(opened)} back={address({})} create={address({ new: "1", key: opened })} />
        )}
      </div>
    </>
  );
}

/** Leads to the drafts that are not open. `opened` is null for the new key. */
function Drafts({ keyspace, opened }: { keyspace: string; opened: string | null | undefined }): JSX.Element | null {
  const others = useEditedDrafts().map(({ place }) => place).filter((place) => place.keyspace !== keyspace || (place.name ? inPath(place.name) : null) !== opened);
  if (others.length === 0) return null;
  return (
    <p class="notice actions drafts">
      Unsaved drafts:
      {others.map(({ keyspace: ks, name }) => {
        const href = to("keys", name ? { ks, key: inPath(name) } : { ks, new: "1" });
        return <a key={href} href={href}>{name ? <KeyName name={name} /> : "a new key"} in {ks}</a>;
      })}
    </p>
  );
}

function Browser({ keyspace, filter, flat, opened, address }: { keyspace: string; filter: Filter; flat: boolean; opened: string | undefined; address: Address }): JSX.Element {
  const grants = grantsIn(useCaller(), keyspace);
  const listable = prefixesWith(grants, "scan");
  const { text, glob, type } = filter;
  const [searched, setSearched] = useState(filter);
  useEffect(() => {
    const timer = window.setTimeout(() => setSearched(filter), REST_MS);
    return () => window.clearTimeout(timer);
  }, [text, glob, type]);
  const start = fixedPrefix(searched);
  const open = (event: Event) => {
    event.preventDefault();
    if (text && (!glob || listable.length === 0)) go(address({ key: inPath(ofText(text)) }));
  };
  return (
    <>
      <form class="tools" onSubmit={open}>
        <Search
          label={listable.length > 0 ? "Key prefix or pattern" : "Key name"}
          placeholder={listable.length > 0 ? "Prefix or user:* …  ( / )" : "The name of a key  ( / )"}
          value={text}
          onInput={(typed) => replace(address(isGlob(typed) ? { prefix: "", match: typed } : { prefix: typed, match: "" }))}
        />
        {listable.length === 0 ? <button type="submit">Open</button> : (
          <>
            <select aria-label="Type" value={type} onChange={(event) => replace(address({ type: event.currentTarget.value }))}>
              <option value="">All types</option>
              {TYPES.map((one) => <option key={one} value={one}>{one}</option>)}
            </select>
            <button type="button" class="quiet" onClick={() => void refresh(["keys"])}>Refresh</button>
          </>
        )}
        {prefixesWith(grants, "read", "write").length > 0 && <a class="button" href={address({ new: "1", key: undefined })}>New key</a>}
      </form>
      {listable.length > 0 && (
        <div class="heading">
          <div class="levels" role="navigation" aria-label="Prefix">
            <a href={address({ prefix: undefined, match: undefined })}>All keys</a>
            {levels(glob ? "" : text).map((level) => <a key={level.prefix} href={address({ prefix: level.prefix })}><code>{shown(ofText(level.name))}</code></a>)}
          </div>
          {!glob && (
            <Choice label="List" options={[["grouped", "Grouped"], ["flat", "Flat"]]} value={flat ? "flat" : "grouped"}
              onChange={(chosen) => replace(address({ view: chosen === "flat" ? chosen : undefined }))} />
          )}
        </div>
      )}
      {listable.length === 0 && <Empty>You may not list the keys of this keyspace. Type a name to open a key.</Empty>}
      {listable.length > 0 && !listable.some((prefix) => start.startsWith(prefix)) && (
        <p class="notice">
          You may list only keys that begin with {listable.map((prefix, at) => <>{at > 0 && " or "}<code>{shown(ofText(prefix))}</code></>)}.
          To open another, type its name and press Enter.
        </p>
      )}
      {listable.some((prefix) => start.startsWith(prefix) || prefix.startsWith(start)) && (
        <List key={JSON.stringify(searched)} keyspace={keyspace} filter={searched} flat={flat || searched.glob} opened={opened} address={address} />
      )}
    </>
  );
}
