// Runs Redis data commands with the permissions of the logged-in user.

import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { Failure, type Keyspace, explain } from "../api";
import { visible } from "../bytes";
import { Choice, Empty, useFocus } from "../parts";
import { command, printed } from "../redis";
import { go, to, useRoute } from "../route";
import { split } from "../words";

const MOST_ENTRIES = 100;
const MOST_SHOWN = 64 * 1024;

interface Entry {
  keyspace: string;
  line: string;
  output: string;
  failed: boolean;
}

async function run(keyspace: string, line: string): Promise<Entry> {
  try {
    const text = printed(await command(keyspace, split(line)));
    const output = text.length > MOST_SHOWN ? `${text.slice(0, MOST_SHOWN)}\nOnly the beginning is shown.` : text;
    return { keyspace, line, output, failed: false };
  } catch (error) {
    return { keyspace, line, output: `(error) ${error instanceof Failure ? error.code : "ERR"} ${explain(error)}`, failed: true };
  }
}

export function ConsolePage({ keyspaces }: { keyspaces: Keyspace[] }): JSX.Element {
  const keyspace = useRoute().parameters.get("ks") ?? keyspaces[0]?.name;
  const field = useFocus<HTMLInputElement>();
  const [entries, setEntries] = useState<Entry[]>([]);
  const [line, setLine] = useState("");
  const [recalled, setRecalled] = useState(-1);
  const [busy, setBusy] = useState(false);
  if (!keyspace) return <Empty>There is no keyspace yet.</Empty>;
  const submit = async (event: Event) => {
    event.preventDefault();
    if (!line.trim()) return;
    setBusy(true);
    setLine("");
    setRecalled(-1);
    setEntries([await run(keyspace, line), ...entries].slice(0, MOST_ENTRIES));
    setBusy(false);
  };
  const recall = (event: KeyboardEvent) => {
    const at = recalled + Number(event.key === "ArrowUp") - Number(event.key === "ArrowDown");
    if (at === recalled || at < -1 || at >= entries.length) return;
    event.preventDefault();
    setRecalled(at);
    setLine(entries[at]?.line ?? "");
  };
  // The field would join several commands into one, with other arguments.
  const checkPaste = (event: ClipboardEvent) => {
    if (!/[\r\n]/.test(event.clipboardData?.getData("text/plain").trim() ?? "")) return;
    event.preventDefault();
    setEntries([{ keyspace, line: "", output: "Nothing was inserted: paste one line at a time.", failed: true }, ...entries]);
  };
  return (
    <div class="console">
      <div class="heading">
        <h1>Console</h1>
        <Choice label="Keyspace" options={keyspaces.map(({ name }) => [name, name] as const)} value={keyspace} onChange={(ks) => go(to("console", { ks }))} />
      </div>
      <form class="tools" onSubmit={submit}>
        <input ref={field} aria-label="Command" placeholder="HGETALL user:1" autocomplete="off" spellcheck={false} value={line}
          onInput={(event) => setLine(event.currentTarget.value)} onKeyDown={recall} onPaste={checkPaste} />
        <button type="submit" class="primary" disabled={busy}>Run</button>
      </form>
      <p class="muted">Redis data commands run with your permissions. Quote as in redis-cli; ↑ recalls a command.</p>
      {entries.map((entry) => (
        <pre key={entry} class="value" tabIndex={0}>
          <b>{visible(`${entry.keyspace}> ${entry.line}\n`)}</b>
          <output class={entry.failed ? "bad" : ""}>{entry.output}</output>
        </pre>
      ))}
    </div>
  );
}
