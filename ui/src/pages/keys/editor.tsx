// Edits a string without overwriting somebody else's change.

import type { JSX } from "preact";
import { useMemo, useState } from "preact/hooks";

import type { Keyspace } from "../../api/cluster";
import { refusal } from "../../api/failure";
import type { KeyRef, Stored, StringValue } from "../../api/keys";
import { asText, same } from "../../bytes";
import { Alert, notify } from "../../change";
import { Form } from "../../form";
import { expiry } from "../../format";
import { toBytes, toText } from "../../text";
import { Difference } from "./difference";
import { type StringDraft, dropDraft, dropSavedDraft, setDraft } from "./drafts";
import { BytesField, TtlField, toMs } from "./fields";
import { refreshKey } from "./queries";
import { type Conflict, putString } from "./writes";

/** Escapes make binary data four times as long, and a longer text would freeze the page. */
const MOST_BINARY = 1024 * 1024;

export function isEditable({ bytes, length }: StringValue): boolean {
  return bytes.length === length && (length <= MOST_BINARY || asText(bytes) !== null);
}

export function draftOf(base: StringValue): StringDraft {
  return { kind: "string", base, value: toText(base.bytes), ttl: "", persist: false };
}

export function Editor({ target, mode, draft }: { target: KeyRef; mode: Keyspace["mode"]; draft: StringDraft }): JSX.Element {
  const [conflict, setConflict] = useState<Conflict | null>(null);
  const { base, value, ttl, persist } = draft;
  const update = (changed: Partial<StringDraft>) => setDraft(target, { ...draft, ...changed });
  const save = async () => {
    const bytes = toBytes(value);
    const wanted = persist ? "never" : ttl ? toMs(ttl) : "unchanged";
    const holdsMine = (stored: Stored | null) => wanted === "unchanged" && stored?.type === "string" && stored.length === bytes.length && same(stored.bytes, bytes);
    if (holdsMine(base)) {
      notify("Nothing was saved: you have not changed anything.");
      return dropDraft(target);
    }
    const found = await putString(target, mode, base, bytes, wanted);
    if (found?.present && found.present.type !== "string") throw refusal(`Nothing was saved: this key holds a ${found.present.type}. Delete it first to store a string.`);
    if (found && !holdsMine(found.present)) return setConflict(found);
    // That is the usual end of a retry after a lost reply.
    notify(found ? "The key already holds your value, so it was not written again." : "Saved.");
    await refreshKey(target);
    dropSavedDraft(target, draft);
  };
  const resolve = (resolved: StringDraft) => {
    setDraft(target, resolved);
    setConflict(null);
  };
  const hint = mode === "strong" ? `Saved only if ${base ? "the version is unchanged" : "the key does not exist"}.` : "Checked just before saving; after that, the last write wins.";
  return (
    <Form action="Save" disabled={conflict !== null} onSubmit={save} onCancel={() => dropDraft(target)} extra={<span class="muted">{hint}</span>}>
      {conflict && <StringConflict draft={draft} present={conflict.present as StringValue | null} onResolve={resolve} />}
      <BytesField label="Value" rows={12} value={value} onInput={(typed) => update({ value: typed })} />
      <TtlField value={persist ? "" : ttl} blank={base?.expires_at_ms && !persist ? "unchanged" : "never"} disabled={persist} onInput={(typed) => update({ ttl: typed })} />
      {base?.expires_at_ms && (
        <label class="check">
          <input type="checkbox" checked={persist} onChange={() => update({ persist: !persist })} />
          Remove the expiry ({expiry(base.expires_at_ms)})
        </label>
      )}
    </Form>
  );
}

/** Why a key that was seen has no value now. */
export function whyGone(seen: Stored | null): string {
  return seen?.expires_at_ms && seen.expires_at_ms <= Date.now() ? "The key has expired." : "The key no longer exists.";
}

function StringConflict({ draft, present, onResolve }: { draft: StringDraft; present: StringValue | null; onResolve: (draft: StringDraft) => void }): JSX.Element {
  const { base } = draft;
  const mine = useMemo(() => toBytes(draft.value), [present]);
  const keep = () => onResolve({ ...draft, base: present, persist: draft.persist && present?.expires_at_ms !== undefined });
  return (
    <Alert tone="warning">
      <p><b>Nothing was saved.</b> {present ? "The key has been written since you began to edit it." : whyGone(base)}</p>
      {present && <Difference base={base?.bytes ?? new Uint8Array()} present={present.bytes} mine={mine} />}
      {present && present.bytes.length < present.length && <p>The stored value is too long to compare beyond its beginning.</p>}
      {present && present.expires_at_ms !== base?.expires_at_ms && <p>It now expires {expiry(present.expires_at_ms)}. Before: {expiry(base?.expires_at_ms)}.</p>}
      <div class="actions">
        <button type="button" onClick={keep}>{present ? "Keep mine, I have seen theirs" : "Keep mine as a new key"}</button>
        {present && isEditable(present) && <button type="button" class="quiet" onClick={() => onResolve(draftOf(present))}>Take theirs</button>}
      </div>
    </Alert>
  );
}
