// The dialogs that delete a key and set its TTL. Each holds on to what the user saw when it opened.

import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { may, useCaller } from "../../access";
import type { Keyspace } from "../../api/cluster";
import type { KeyRef, Stored } from "../../api/keys";
import { shown } from "../../bytes";
import { Alert, notify, useChange } from "../../change";
import { FormDialog } from "../../form";
import { expiry, many } from "../../format";
import { NOUNS } from "./collection";
import { Difference } from "./difference";
import { whyGone } from "./editor";
import { TtlField, toMs } from "./fields";
import { refreshKey } from "./queries";
import { type Conflict, deleteAnyway, deleteIfUnchanged, setTtl } from "./writes";

interface Props {
  target: KeyRef;
  seen: Stored;
  onClose: () => void;
}

function summary(stored: Stored): string {
  return `a ${stored.type} of ${stored.type === "string" ? many(stored.length, "byte") : many(stored.size, ...NOUNS[stored.type])}`;
}

export function DeleteDialog({ target, mode, seen, onClose }: Props & { mode: Keyspace["mode"] }): JSX.Element {
  const [conflict, setConflict] = useState<Conflict | null>(null);
  const present = conflict?.present;
  const remove = async () => {
    if (conflict) {
      notify((await deleteAnyway(target)) ? "Deleted." : "Nothing was deleted: the key no longer exists.");
    } else {
      const found = await deleteIfUnchanged(target, mode, seen);
      if (found) return setConflict(found);
      notify("Deleted.");
    }
    await refreshKey(target);
    onClose();
  };
  return (
    <FormDialog title="Delete a key" action={present ? "Delete anyway" : "Delete"} tone="danger" disabled={present === null} onSubmit={remove} onCancel={onClose}>
      <p>Delete <code>{shown(target.name)}</code>, {summary(seen)}, from the keyspace <b>{target.keyspace}</b>?</p>
      {conflict && (
        <Alert tone="warning">
          <p><b>Nothing was deleted.</b> {present ? `The key has been written since you saw it, and is now ${summary(present)}.` : whyGone(seen)}</p>
          {seen.type === "string" && present?.type === "string" && <Difference base={seen.bytes} present={present.bytes} />}
        </Alert>
      )}
    </FormDialog>
  );
}

export function TtlDialog({ target, seen: first, onClose }: Props): JSX.Element {
  const [conflict, setConflict] = useState<Conflict | null>(null);
  const [ttl, setTyped] = useState("");
  const change = useChange();
  const byScript = may(useCaller(), target, "txn");
  const seen = conflict ? conflict.present : first;
  const save = async (ttlMs?: number) => {
    if (!seen) return;
    const found = await setTtl(target, seen, ttlMs, byScript);
    if (found) return setConflict(found);
    notify(ttlMs ? "The TTL was set." : "The TTL was removed.");
    await refreshKey(target);
    onClose();
  };
  const persist = seen?.expires_at_ms && <button type="button" disabled={change.busy} onClick={() => change.run(save)}>Remove the TTL</button>;
  return (
    <FormDialog title="Set the expiry" action="Save" disabled={!seen} change={change} onSubmit={() => save(toMs(ttl))} onCancel={onClose} extra={persist}>
      {conflict && <Alert tone="warning"><b>Nothing was changed.</b> {seen ? `The key has been written since you saw it, and is now ${summary(seen)}.` : whyGone(first)}</Alert>}
      {seen && <p>Expires: {expiry(seen.expires_at_ms)}</p>}
      <TtlField value={ttl} onInput={setTyped} />
    </FormDialog>
  );
}
