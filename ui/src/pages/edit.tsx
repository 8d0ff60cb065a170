// The dialogs that edit an element or a TTL.

import type { JSX } from "preact";

import type { Edit } from "../edits";
import { FormDialog } from "../form";
import { command, plain } from "../redis";
import { escape, unescape } from "../words";

const MOST_SHOWN = 200;

interface Props {
  keyspace: string;
  onDone: () => void;
  onClose: () => void;
}

export function ElementDialog({ keyspace, edit, onDone, onClose }: Props & { edit: Edit }): JSX.Element {
  const inputs = Object.entries(edit.inputs);
  const run = async (fields: FormData) => {
    const reply = await command(keyspace, edit.words(inputs.map(([label]) => unescape(String(fields.get(label))))));
    onDone();
    if (edit.ifZero && plain(reply) === "0") throw new Error(edit.ifZero);
  };
  return (
    <FormDialog title={`${edit.action === "Save" ? "Change" : edit.action} an element`} action={edit.action} run={run} onClose={onClose}>
      {edit.subject && <pre class="value">{escape(edit.subject.subarray(0, MOST_SHOWN))}{edit.subject.length > MOST_SHOWN && " …"}</pre>}
      {inputs.map(([label, initial]) => (
        <label key={label}>
          {label}
          <textarea name={label} rows={label === "Value" ? 6 : 1} spellcheck={false} defaultValue={escape(initial)} />
        </label>
      ))}
      {inputs.length > 0 && <p class="muted"><code>\xff</code> stands for a byte and <code>\\</code> for a backslash.</p>}
    </FormDialog>
  );
}

export function TtlDialog({ keyspace, name, onDone, onClose }: Props & { name: Uint8Array }): JSX.Element {
  const run = async (fields: FormData) => {
    const seconds = Number(fields.get("ttl"));
    const reply = await command(keyspace, seconds ? ["EXPIRE", name, String(seconds)] : ["PERSIST", name]);
    if (seconds && plain(reply) === "0") throw new Error("Nothing was changed: the key no longer exists.");
    onDone();
  };
  return (
    <FormDialog title="Set the expiry" action="Save" run={run} onClose={onClose}>
      <label class="short">
        TTL in seconds
        <input name="ttl" type="number" min="1" placeholder="never" />
      </label>
    </FormDialog>
  );
}
