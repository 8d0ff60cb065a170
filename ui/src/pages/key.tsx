// One key: its value, who holds which version, and changing it without overwriting somebody else's change.

import { useMemo, useRef, useState } from "preact/hooks";

import { type Collection, Failure, type Item, type Keyspace, type Replica, ask, get, getIfChanged } from "../api";
import { asText, hexDump, inPath, ofJson, ofText, shown, visible } from "../bytes";
import { type Draft, draftHint, fromDraft, toDraft } from "../draft";
import { dateTime, exact, many, span, stampedMs } from "../format";
import { indented } from "../json";
import { Badge, Choice, Dot, Sure, Trouble, useFocus } from "../parts";
import { usePoll } from "../poll";
import { go } from "../route";
import { Elements } from "./collection";
import { ConsumerGroups } from "./consumers";
import { TtlDialog } from "./edit";

/** What is drawn of a long value. */
const MOST_SHOWN = 256 * 1024;
/** What is downloaded of it. A longer value cannot be edited. */
const MOST_LOADED = 16 * 1024 * 1024;

interface Stored {
  type: "string";
  bytes: Uint8Array<ArrayBuffer>;
  /** The whole length, of which `bytes` may be only the beginning. */
  length: number;
  version: string;
  expiresAtMs: number | null;
}

interface Props {
  keyspace: Keyspace;
  /** Nothing for a new key. */
  name: Uint8Array<ArrayBuffer> | null;
  back: string;
  address: (key: Uint8Array) => string;
}

const pathOf = (keyspace: Keyspace, key: Uint8Array, route: "keys" | "collections" = "keys") =>
  `/v1/keyspaces/${encodeURIComponent(keyspace.name)}/${route}/${inPath(key)}`;

/** What is stored now; nothing if there is no value. A long value or a collection that is `known` is not read again. */
async function read(keyspace: Keyspace, key: Uint8Array, signal?: AbortSignal, known?: Stored | Collection): Promise<Stored | Collection | null> {
  const version = known?.type === "string" && known.length <= MOST_SHOWN ? undefined : known?.version;
  try {
    const item = await getIfChanged<Item>(`${pathOf(keyspace, key)}?max_bytes=${MOST_LOADED}`, version, signal).catch((error: unknown) => {
      if (!(error instanceof Failure && error.code === "WRONGTYPE")) throw error;
      return getIfChanged<Collection>(`${pathOf(keyspace, key, "collections")}?limit=1&max_bytes=0`, version, signal);
    });
    if (!item) return known ?? null;
    if ("elements" in item) return item;
    const bytes = ofJson(item.value, item.value_base64);
    return { type: "string", bytes, length: item.value_length, version: item.version, expiresAtMs: item.expires_at_ms ?? null };
  } catch (error) {
    if (error instanceof Failure && error.code === "NOTFOUND") return null;
    throw error;
  }
}

export function Key({ keyspace, name, back, address }: Props) {
  const [editing, setEditing] = useState(name === null);
  const path = name ? pathOf(keyspace, name) : "";
  const last = useRef<{ path: string; stored: Stored | Collection } | null>(null);
  const { data: stored, failure, refresh } = usePoll(path, 3000, async (signal) => {
    if (!name) return null;
    const now = await read(keyspace, name, signal, last.current?.path === path ? last.current.stored : undefined);
    last.current = now && { path, stored: now };
    return now;
  });
  const done = (key: Uint8Array) => {
    setEditing(false);
    refresh();
    window.dispatchEvent(new Event("written"));
    if (!name) go(address(key));
  };
  return (
    <section class="key" aria-label="Key">
      <header>
        <a class="back" href={back} aria-label="Close">
          ←
        </a>
        <h2>{name ? <code>{shown(name)}</code> : `New key in ${keyspace.name}`}</h2>
        {stored && <Badge type={stored.type} />}
      </header>
      <Trouble failure={failure} />
      {editing ? (
        <Editor keyspace={keyspace} name={name} stored={stored?.type === "string" ? stored : null} onDone={done} onCancel={() => (name ? setEditing(false) : go(back))} />
      ) : (
        name && stored !== undefined && (
          <>
            {!stored && <p class="notice">This key has no value.</p>}
            {stored?.type === "string" && <Value stored={stored} />}
            {stored && stored.type !== "string" && (
              <>
                <Elements key={stored.type} path={pathOf(keyspace, name, "collections")} summary={stored} keyspace={keyspace.name} name={name} onChange={() => done(name)} />
                {stored.type === "stream" && <ConsumerGroups keyspace={keyspace.name} name={name} />}
                <Facts version={stored.version} expires={stored.expires_at_ms ?? null} />
              </>
            )}
            <Actions keyspace={keyspace} name={name} stored={stored} onEdit={() => setEditing(true)} onDone={() => done(name)} />
            <Replicas path={path} />
          </>
        )
      )}
    </section>
  );
}

type View = "text" | "json" | "hex";

function Value({ stored }: { stored: Stored }) {
  const text = useMemo(() => asText(stored.bytes), [stored]);
  const json = useMemo(() => (text === null ? null : indented(text, MOST_SHOWN)), [text]);
  const [chosen, setChosen] = useState<View>();
  const usual: View = text === null ? "hex" : json === null ? "text" : "json";
  const possible = (view: View) => view === "hex" || (view === "json" ? json !== null : text !== null);
  const view = chosen && possible(chosen) ? chosen : usual;
  const options = ([["text", "Text"], ["json", "JSON"], ["hex", "Hex"]] as const).filter(([one]) => possible(one));
  const content = view === "hex" ? hexDump(stored.bytes, MOST_SHOWN / 4) : view === "json" ? json : text;
  return (
    <>
      <div class="heading">
        <Choice label="Show as" options={options} value={view} onChange={setChosen} />
        <span class="muted">{many(stored.length, "byte")}</span>
      </div>
      <pre class="value" tabIndex={0}>{visible((content ?? "").slice(0, MOST_SHOWN))}</pre>
      {(content ?? "").length > MOST_SHOWN && <p class="muted">Only the beginning is shown.</p>}
      <Facts version={stored.version} expires={stored.expiresAtMs} />
    </>
  );
}

function Facts({ version, expires }: { version: string; expires: number | null }) {
  return (
    <dl class="facts">
      <dt>Written</dt>
      <dd>{dateTime(stampedMs(version))}</dd>
      <dt>Version</dt>
      <dd><code>{version}</code></dd>
      <dt>Expires</dt>
      <dd>{expires ? `in ${span((expires - Date.now()) / 1000)}, ${dateTime(expires)}` : "never"}</dd>
    </dl>
  );
}

function Actions({ keyspace, name, stored, onEdit, onDone }: {
  keyspace: Keyspace;
  name: Uint8Array;
  stored: Stored | Collection | null;
  onEdit: () => void;
  onDone: () => void;
}) {
  const [expiring, setExpiring] = useState(false);
  const [asking, setAsking] = useState(false);
  const [failure, setFailure] = useState<string>();
  const remove = async () => {
    const headers: Record<string, string> = {};
    if (keyspace.mode === "strong" && stored) headers["If-Match"] = `"${stored.version}"`;
    try {
      await ask(pathOf(keyspace, name), { method: "DELETE", headers });
      setFailure(undefined);
      onDone();
    } catch (error) {
      const changed = error instanceof Failure && error.status === 412;
      setFailure(changed ? "Nothing was deleted: the value has changed. Review it first." : String((error as Error).message));
    }
    setAsking(false);
  };
  return (
    <div class="actions">
      {failure && <p class="notice bad" role="alert">{failure}</p>}
      {expiring && <TtlDialog keyspace={keyspace.name} name={name} onDone={onDone} onClose={() => setExpiring(false)} />}
      {asking ? (
        <Sure question="Delete this key on all nodes?" action="Delete" onYes={remove} onNo={() => setAsking(false)} />
      ) : (
        <>
          {(!stored || stored.type === "string") && (
            <button type="button" onClick={onEdit}>
              {stored ? "Edit" : "Write a value"}
            </button>
          )}
          {stored && keyspace.mode === "strong" && <button type="button" onClick={() => setExpiring(true)}>Set TTL …</button>}
          {stored && (
            <button type="button" class="quiet" onClick={() => setAsking(true)}>
              Delete …
            </button>
          )}
        </>
      )}
    </div>
  );
}

/** Null if the value is not text, or is cut. */
function draftOf(stored: Stored | null): Draft | null {
  if (stored && stored.bytes.length < stored.length) return null;
  const text = stored ? asText(stored.bytes) : "";
  return text === null ? null : toDraft(text);
}

function Editor({ keyspace, name, stored, onDone, onCancel }: {
  keyspace: Keyspace;
  name: Uint8Array<ArrayBuffer> | null;
  stored: Stored | null;
  onDone: (key: Uint8Array) => void;
  onCancel: () => void;
}) {
  // What the writer began with: what is read meanwhile must not slip in.
  const [base, setBase] = useState(stored);
  const [key, setKey] = useState("");
  const [draft, setDraft] = useState(() => draftOf(stored));
  const [ttl, setTtl] = useState(stored?.expiresAtMs ? String(Math.max(1, Math.round((stored.expiresAtMs - Date.now()) / 1000))) : "");
  const [failure, setFailure] = useState<string>();
  const [theirs, setTheirs] = useState<Stored | null>();
  const strong = keyspace.mode === "strong";

  const save = async (event: Event) => {
    event.preventDefault();
    if (!draft) return;
    const bytes = name ?? ofText(key);
    const path = pathOf(keyspace, bytes);
    const headers: Record<string, string> = { "Content-Type": "application/octet-stream" };
    if (strong && base) headers["If-Match"] = `"${base.version}"`;
    else if (strong) headers["If-None-Match"] = "*";
    const conflict = (present: Stored | Collection | null) => {
      if (!present || present.type === "string") setTheirs(present);
      else setFailure(`Nothing was saved: this key holds a ${present.type}. Delete it first to store a string.`);
    };
    try {
      // An eventual keyspace takes no condition: all that can be done is to look just before.
      const present = strong ? base : await read(keyspace, bytes);
      if (present?.version !== base?.version) return conflict(present);
      const query = ttl ? `?ttl_ms=${Math.round(Number(ttl) * 1000)}` : "";
      await ask(`${path}${query}`, { method: "PUT", headers, body: fromDraft(draft) });
      onDone(bytes);
    } catch (error) {
      if (error instanceof Failure && error.status === 412) conflict(await read(keyspace, bytes).catch(() => null));
      else setFailure((error as Error).message);
    }
  };

  if (draft === null) {
    return (
      <>
        <p class="notice">This value is {base && base.length > MOST_LOADED ? "too long" : "binary"} and cannot be edited here. <code>kvorum put</code> stores any bytes.</p>
        <button type="button" onClick={onCancel}>Back</button>
      </>
    );
  }
  return (
    <form class="editor" onSubmit={save}>
      {theirs !== undefined && (
        <div class="notice warning" role="alert">
          <p>
            <b>Nothing was saved.</b>{" "}
            {theirs ? "Another client has written this value:" : "Another client has deleted this key."}
          </p>
          {theirs && <pre class="value">{visible(shownStart(theirs.bytes))}</pre>}
          <button type="button" onClick={() => { setBase(theirs); setTheirs(undefined); }}>
            Keep mine, I have seen theirs
          </button>
          {theirs && (
            <button type="button" class="quiet" onClick={() => { setBase(theirs); setDraft(draftOf(theirs)); setTheirs(undefined); }}>
              Take theirs
            </button>
          )}
        </div>
      )}
      {failure && <p class="notice bad" role="alert">{failure}</p>}
      {!name && <Name value={key} onInput={setKey} onRefuse={setFailure} />}
      <label>
        Value
        <textarea rows={12} value={draft.text} spellcheck={false} onInput={(event) => setDraft({ ...draft, text: event.currentTarget.value })} />
      </label>
      {draftHint(draft) && <p class="muted">{draftHint(draft)}</p>}
      <label class="short">
        TTL in seconds
        <input type="number" min="0.001" step="any" placeholder="never" value={ttl} onInput={(event) => setTtl(event.currentTarget.value)} />
      </label>
      <div class="actions">
        <button type="submit" class="primary" disabled={theirs !== undefined}>Save</button>
        <button type="button" class="quiet" onClick={onCancel}>Cancel</button>
        <span class="muted">
          {strong ? `Saved only if ${base ? "the version is unchanged" : "the key does not exist yet"}.` : "The last write wins."}
        </span>
      </div>
    </form>
  );
}

function Name({ value, onInput, onRefuse }: { value: string; onInput: (value: string) => void; onRefuse: (reason: string) => void }) {
  const field = useFocus<HTMLInputElement>();
  // The field would turn line breaks into spaces, which names another key.
  const check = (event: Event, inserted: DataTransfer | null) => {
    if (!/[\r\n]/.test(inserted?.getData("text/plain") ?? "")) return;
    event.preventDefault();
    onRefuse("Nothing was inserted: the text has a line break. Create such a key with kvorum put.");
  };
  return (
    <label>
      Key
      <input
        ref={field}
        required
        value={value}
        spellcheck={false}
        autocomplete="off"
        onInput={(event) => onInput(event.currentTarget.value)}
        onPaste={(event) => check(event, event.clipboardData)}
        onDrop={(event) => check(event, event.dataTransfer)}
      />
    </label>
  );
}

function shownStart(bytes: Uint8Array): string {
  return asText(bytes)?.slice(0, 2000) ?? hexDump(bytes, 256);
}

function Replicas({ path }: { path: string }) {
  const { data, failure } = usePoll(`${path}/replicas`, 3000, (signal) =>
    get<{ replicas: Replica[] }>(`${path}/replicas`, signal),
  );
  if (!data) return <Trouble failure={failure} />;
  const newest = data.replicas.map((one) => one.version ?? "").reduce((a, b) => (a > b ? a : b), "");
  return (
    <>
      <h3>Replicas</h3>
      <ul class="replicas">
        {data.replicas.map((one) => {
          const same = !one.error && (one.version ?? "") === newest;
          return (
            <li key={one.node}>
              <Dot health={one.error ? "bad" : same ? "good" : "warning"} />
              <b>node {one.node}</b>
              <span>{one.error ?? words(one, same)}</span>
              {one.version && <code class="muted">{one.version}</code>}
            </li>
          );
        })}
      </ul>
    </>
  );
}

function words(replica: Replica, same: boolean): string {
  const held = replica.type && replica.type !== "string" ? replica.type : `${exact(replica.value_length ?? 0)} bytes`;
  const what = replica.found ? held : replica.version ? "deleted" : "nothing";
  return same ? what : `${what}, stale`;
}
