// Runs Redis data commands with the permissions of the logged-in user.

import type { JSX } from "preact";
import { useState } from "preact/hooks";

import type { Keyspace } from "../api/cluster";
import { asFailure, explain } from "../api/failure";
import { command, printed } from "../api/redis";
import { visible } from "../bytes";
import { KeyspaceChoice, NoKeyspace, useKeyspace } from "../keyspace";
import { useFocus } from "../parts";
import { go, to } from "../route";
import { useStore, userStore } from "../store";
import { split } from "../words";

const MOST_ENTRIES = 100;
const MOST_SHOWN = 64 * 1024;

interface Entry {
  keyspace: string;
  line: string;
  output: string;
  failed: boolean;
}

/** Newest first. */
const history = userStore<Entry[]>([]);
const typed = userStore("");
const running = userStore(false);

function record(entry: Entry): void {
  history.set([entry, ...history.value].slice(0, MOST_ENTRIES));
}

async function run(keyspace: string, line: string): Promise<Entry> {
  try {
    const text = printed(await command(keyspace, split(line)));
    const output = text.length > MOST_SHOWN ? `${text.slice(0, MOST_SHOWN)}\nOnly the beginning is shown.` : text;
    return { keyspace, line, output, failed: false };
  } catch (error) {
    return { keyspace, line, output: `(error) ${asFailure(error).code || "ERR"} ${explain(error)}`, failed: true };
  }
}

export function ConsolePage({ keyspaces }: { keyspaces: Keyspace[] }): JSX.Element {
  const { name, keyspace } = useKeyspace(keyspaces);
  return (
    <div class="console">
      <div class="heading">
        <h1>Console</h1>
        <KeyspaceChoice keyspaces={keyspaces} name={name} onChange={(ks) => go(to("console", { ks }))} />
      </div>
      {keyspace ? <Console keyspace={name} /> : <NoKeyspace name={name} />}
    </div>
  );
}

function Console({ keyspace }: { keyspace: string }): JSX.Element {
  const field = useFocus<HTMLInputElement>();
  const entries = useStore(history);
  const line = useStore(typed);
  const busy = useStore(running);
  const [recalled, setRecalled] = useState(-1);
  const submit = async (event: Event) => {
    event.preventDefault();
    if (!line.trim()) return;
    running.set(true);
    typed.set("");
    setRecalled(-1);
    record(await run(keyspace, line));
    running.set(false);
  };
  const recall = (event: KeyboardEvent) => {
    const at = recalled + Number(event.key === "ArrowUp") - Number(event.key === "ArrowDown");
    if (at === recalled || at < -1 || at >= entries.length) return;
    event.preventDefault();
    setRecalled(at);
    typed.set(entries[at]?.line ?? "");
  };
  // The field would join several commands into one, with other arguments.
  const checkPaste = (event: ClipboardEvent) => {
    if (!/[\r\n]/.test(event.clipboardData?.getData("text/plain").trim() ?? "")) return;
    event.preventDefault();
    record({ keyspace, line: "", output: "Nothing was inserted: paste one line at a time.", failed: true });
  };
  return (
    <>
      <form class="tools" onSubmit={submit}>
        <code class="prompt">{keyspace}&gt;</code>
        <input ref={field} aria-label="Command" placeholder="HGETALL user:1" autocomplete="off" spellcheck={false} value={line}
          onInput={(event) => typed.set(event.currentTarget.value)} onKeyDown={recall} onPaste={checkPaste} />
        <button type="submit" class="primary" disabled={busy}>Run</button>
      </form>
      <p class="muted">Redis data commands run with your permissions. Quote as in redis-cli; ↑ recalls a command.</p>
      {entries.map((entry) => (
        <pre key={entry} class="value" tabIndex={0}>
          <b>{visible(`${entry.keyspace}> ${entry.line}\n`)}</b>
          <output class={entry.failed ? "bad" : ""}>{entry.output}</output>
        </pre>
      ))}
    </>
  );
}
