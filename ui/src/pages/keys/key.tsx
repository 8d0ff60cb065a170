// One key: its value, and what the user may do with it.

import type { JSX } from "preact";
import { useLayoutEffect, useMemo, useState } from "preact/hooks";

import { may, useCaller } from "../../access";
import type { Keyspace } from "../../api/cluster";
import { type KeyRef, type Stored, readKey } from "../../api/keys";
import { dateTime, expiry, stampedMs } from "../../format";
import { Loaded } from "../../loaded";
import { Badge, Empty, KeyName, Panel } from "../../parts";
import { useQuery } from "../../query";
import { Elements } from "./collection";
import { ConsumerGroups } from "./consumers";
import { dropDraftIfUnedited, setDraft, useDraft } from "./drafts";
import { Editor, draftOf, isEditable } from "./editor";
import { AddDialog, ChangeDialog, type Removal, RemoveDialog } from "./element-dialogs";
import { EmptyKey } from "./empty-key";
import { DeleteDialog, TtlDialog } from "./key-dialogs";
import { POLL_MS, queryKey } from "./queries";
import { Replicas } from "./replicas";
import { Value } from "./value";

interface Props {
  keyspace: Keyspace;
  name: Uint8Array;
  back: string;
  /** The address of the form that creates this key. */
  create: string;
}

type Opened = { kind: "delete" | "ttl"; seen: Stored } | { kind: "remove"; removal: Removal };

export function Key(props: Props): JSX.Element {
  const { keyspace, name, back } = props;
  const target = { keyspace: keyspace.name, name };
  if (!may(useCaller(), target, "read")) return <Panel label="Key" title={<KeyName name={name} />} back={back}><Empty>You may not read this key.</Empty></Panel>;
  return name.length === 0 ? <EmptyKey target={target} back={back} /> : <ReadableKey {...props} />;
}

function ReadableKey({ keyspace: { name: keyspace, mode }, name, back, create }: Props): JSX.Element {
  const target = { keyspace, name };
  const query = useQuery<Stored | null>(queryKey(target, "value"), POLL_MS, (signal, known) => readKey(target, signal, known));
  const draft = useDraft(target);
  const [opened, setOpened] = useState<Opened>();
  const close = () => setOpened(undefined);
  useLayoutEffect(() => () => dropDraftIfUnedited(target), []);
  // Editors and dialogs stand apart from what was read, so that they stay when the key goes.
  return (
    <Panel label="Key" title={<KeyName name={name} />} aside={<>{query.data && <Badge type={query.data.type} />}<span class="muted">in {keyspace}</span></>} back={back}>
      {draft?.kind === "string" ? <Editor target={target} mode={mode} draft={draft} /> : (
        <Loaded query={query} what="the key">
          {(stored) => (
            <>
              {!stored && <p class="notice">This key has no value.</p>}
              {stored?.type === "string" && <Value stored={stored} />}
              {stored && stored.type !== "string" && <Elements key={stored.type} target={target} summary={stored} onRemove={(removal) => setOpened({ kind: "remove", removal })} />}
              {stored?.type === "stream" && <ConsumerGroups target={target} />}
              {stored && <Facts stored={stored} />}
              <Actions target={target} mode={mode} stored={stored} create={create} onOpen={setOpened} />
              <Replicas target={target} />
            </>
          )}
        </Loaded>
      )}
      {draft?.kind === "add" && <AddDialog target={target} draft={draft} />}
      {draft?.kind === "change" && <ChangeDialog target={target} draft={draft} />}
      {opened?.kind === "remove" && <RemoveDialog removal={opened.removal} onClose={close} />}
      {opened?.kind === "delete" && <DeleteDialog target={target} mode={mode} seen={opened.seen} onClose={close} />}
      {opened?.kind === "ttl" && <TtlDialog target={target} seen={opened.seen} onClose={close} />}
    </Panel>
  );
}

function Facts({ stored: { version, expires_at_ms } }: { stored: Stored }): JSX.Element {
  return (
    <dl class="facts">
      <dt>Written</dt>
      <dd>{dateTime(stampedMs(version))}</dd>
      <dt>Version</dt>
      <dd><code>{version}</code></dd>
      <dt>Expires</dt>
      <dd>{expiry(expires_at_ms)}</dd>
    </dl>
  );
}

function Actions({ target, mode, stored, create, onOpen }: {
  target: KeyRef;
  mode: Keyspace["mode"];
  stored: Stored | null;
  create: string;
  onOpen: (opened: Opened) => void;
}): JSX.Element | null {
  const caller = useCaller();
  const mayWrite = may(caller, target, "write");
  const editable = useMemo(() => stored?.type === "string" && isEditable(stored), [stored]);
  if (!stored) return mayWrite ? <div class="actions"><a class="button" href={create}>Create it</a></div> : null;
  return (
    <div class="actions">
      {mayWrite && stored.type === "string" && editable && <button type="button" onClick={() => setDraft(target, draftOf(stored), false)}>Edit</button>}
      {mayWrite && mode === "strong" && <button type="button" onClick={() => onOpen({ kind: "ttl", seen: stored })}>Set TTL …</button>}
      {may(caller, target, "delete") && <button type="button" class="quiet" onClick={() => onOpen({ kind: "delete", seen: stored })}>Delete …</button>}
      {mayWrite && stored.type === "string" && !editable && <span class="muted">This value is too long and cannot be edited here. <code>kvorum put</code> stores any bytes.</span>}
    </div>
  );
}
