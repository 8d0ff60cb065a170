// Deletes the selected keys or all that match a search, after showing how many they are.

import type { JSX } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";

import { may, useCaller } from "../../access";
import { explain, harmless } from "../../api/failure";
import { nameOf } from "../../api/keys";
import { inPath, ofText, shown } from "../../bytes";
import { Alert, notify, useChange } from "../../change";
import { Dialog, Form, Retype } from "../../form";
import { exact, many } from "../../format";
import { Incomplete } from "../../loaded";
import { KeyName } from "../../parts";
import { type Tally, deleteKeys, describe } from "./bulk";
import { type Filter, pages } from "./search";

/** The names of so many keys are held at once. */
const MOST_KEYS = 200_000;
const SAMPLE = 8;

interface Count {
  names: Uint8Array[];
  state: "counting" | "complete" | "cut";
  failure?: string;
}

/** Counts once. It is no query, because the user confirms exactly these keys and they must not be reloaded. */
function useCount(keyspace: string, source: Filter | Uint8Array[]): Count {
  const [count, setCount] = useState<Count>(Array.isArray(source) ? { names: source, state: "complete" } : { names: [], state: "counting" });
  useEffect(() => {
    if (Array.isArray(source)) return undefined;
    const ending = new AbortController();
    const run = async () => {
      // A scan may return a key twice.
      const found = new Map<string, Uint8Array>();
      for await (const { keys, cursor } of pages(keyspace, source, "", ending.signal)) {
        for (const name of keys.map(nameOf)) found.set(inPath(name), name);
        const state = cursor === null ? "complete" : found.size >= MOST_KEYS ? "cut" : "counting";
        setCount({ names: [...found.values()], state });
        if (state === "cut") return;
      }
    };
    harmless(run()).catch((error: unknown) => setCount({ names: [], state: "counting", failure: explain(error) }));
    return () => ending.abort();
  }, []);
  return count;
}

function subject(source: Filter | Uint8Array[]): string {
  if (Array.isArray(source)) return "the selected keys";
  const keys = `all ${source.type} keys`.replace("  ", " ");
  return source.text ? `${keys} that ${source.glob ? "match" : "begin with"} “${shown(ofText(source.text))}”` : keys;
}

export function BulkDelete({ keyspace, source, onDone, onClose }: { keyspace: string; source: Filter | Uint8Array[]; onDone: () => void; onClose: () => void }): JSX.Element {
  const caller = useCaller();
  const { names: found, state, failure } = useCount(keyspace, source);
  const [typed, setTyped] = useState("");
  const [tally, setTally] = useState<Tally>();
  const stopped = useRef(false);
  const change = useChange();
  useEffect(() => () => void (stopped.current = true), []);
  const names = state === "counting" ? [] : found.filter((name) => may(caller, { keyspace, name }, "delete"));
  const remove = async () => {
    let last: Tally = { deleted: 0, absent: 0, unknown: 0 };
    for await (last of deleteKeys(keyspace, names)) {
      setTally(last);
      if (stopped.current) break;
    }
    onDone();
    if (last.failure && !stopped.current) return;
    notify(describe(last, names.length));
    onClose();
  };
  const isConfirmed = Array.isArray(source) || typed === keyspace;
  const stop = change.busy && <button type="button" onClick={() => (stopped.current = true)}>Stop</button>;
  return (
    <Dialog title="Delete keys" busy={change.busy} onClose={onClose}>
      <Form action={state === "counting" ? "Delete" : `Delete ${many(names.length, "key")}`} tone="danger" disabled={names.length === 0 || !isConfirmed || tally !== undefined}
        change={change} onSubmit={remove} onCancel={onClose} extra={stop}>
        <p>Delete {subject(source)} from the keyspace <b>{keyspace}</b>?</p>
        {failure && <Alert>Could not count the keys: {failure}.</Alert>}
        {state === "counting" && !failure && <p role="status" aria-busy="true">Counting: {many(found.length, "key")} so far …</p>}
        {state === "cut" && <Incomplete>More keys may match. This deletes the first {exact(found.length)}; repeat it for the others.</Incomplete>}
        {state !== "counting" && names.length < found.length && <Incomplete>{many(found.length - names.length, "key")} will stay, which you may not delete.</Incomplete>}
        {state === "complete" && found.length === 0 && <p role="status">No key matches.</p>}
        {names.length > 0 && (
          <>
            <ul class="value">
              {names.slice(0, SAMPLE).map((name) => <li key={inPath(name)}><KeyName name={name} /></li>)}
              {names.length > SAMPLE && <li class="muted">and {exact(names.length - SAMPLE)} more</li>}
            </ul>
            <p class="muted">Exactly these keys are deleted, whatever they hold by then. This cannot be undone.</p>
            {!Array.isArray(source) && <Retype name={keyspace} value={typed} onInput={setTyped} />}
          </>
        )}
        {tally && !tally.failure && <progress aria-label="Deleted" max={names.length} value={tally.deleted + tally.absent} />}
        {tally?.failure && <Alert>{describe(tally, names.length)} The first error: {explain(tally.failure)}.</Alert>}
      </Form>
    </Dialog>
  );
}
