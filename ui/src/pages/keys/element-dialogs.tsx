// The dialogs that add, change and remove an element.

import type { JSX } from "preact";
import { useMemo, useState } from "preact/hooks";

import { refusal } from "../../api/failure";
import type { CollectionType, KeyRef } from "../../api/keys";
import { same } from "../../bytes";
import { Alert, notify } from "../../change";
import { FormDialog } from "../../form";
import { NO_TEXT, type Text, toBytes, toText } from "../../text";
import { escape } from "../../words";
import { Difference } from "./difference";
import { type AddDraft, type ChangeDraft, dropDraft, dropSavedDraft, setDraft, useIsEdited } from "./drafts";
import { type ElementConflict, type Seen, type Target, addElement, changeElement, isChangeable, removeElement } from "./elements";
import { BytesField } from "./fields";
import { refreshKey } from "./queries";

const MOST_SHOWN = 200;

/** In the order of the arguments of the command that adds an element. */
const LABELS: Record<CollectionType, string[]> = {
  hash: ["Field", "Value"],
  list: ["Value"],
  set: ["Member"],
  zset: ["Score", "Member"],
  stream: ["Field", "Value"],
};

export function blankInputs(type: CollectionType): Text[] {
  return LABELS[type].map(() => NO_TEXT);
}

function Input({ label, value, rows, onInput }: { label: string; value: Text; rows: number; onInput: (value: Text) => void }): JSX.Element {
  if (label !== "Score") return <BytesField label={label} value={value} onInput={onInput} {...(label.startsWith("Value") && { rows })} />;
  return (
    <label class="short">
      Score
      <input name="Score" required autocomplete="off" value={value.text} onInput={(event) => onInput({ ...NO_TEXT, text: event.currentTarget.value })} />
    </label>
  );
}

/** The fields of a new element. A stream's entry may have several pairs of them. */
export function ElementFields({ type, inputs, onInput }: { type: CollectionType; inputs: Text[]; onInput: (inputs: Text[]) => void }): JSX.Element {
  const labels = LABELS[type];
  const labelAt = (at: number) => `${labels[at % labels.length]}${at < labels.length ? "" : ` ${Math.floor(at / labels.length) + 1}`}`;
  return (
    <>
      {inputs.map((input, at) => <Input key={labelAt(at)} label={labelAt(at)} rows={type === "stream" ? 2 : 6} value={input} onInput={(typed) => onInput(inputs.with(at, typed))} />)}
      {type === "stream" && (
        <div class="actions">
          <button type="button" onClick={() => onInput([...inputs, ...blankInputs(type)])}>Another field</button>
          {inputs.length > labels.length && <button type="button" class="quiet" onClick={() => onInput(inputs.slice(0, -labels.length))}>Drop the last field</button>}
        </div>
      )}
    </>
  );
}

export function AddDialog({ target, draft }: { target: KeyRef; draft: AddDraft }): JSX.Element {
  const { type, creates, inputs } = draft;
  const add = async () => {
    let found = await addElement(target, type, creates ? "none" : type, inputs.map(toBytes));
    // A queue comes and goes as its workers empty it.
    if (creates && found === type) found = await addElement(target, type, type, inputs.map(toBytes));
    if (found === "none") setDraft(target, { ...draft, creates: true });
    if (found) throw refusal(`Nothing was added: the key ${found === "none" ? "no longer exists" : `now holds a ${found}`}.`);
    notify("Added.");
    await refreshKey(target);
    dropSavedDraft(target, draft);
  };
  return (
    <FormDialog title="Add an element" action={creates ? "Create the key again" : "Add"} onSubmit={add} hasDraft={useIsEdited(target)} onCancel={() => dropDraft(target)}>
      <ElementFields type={type} inputs={inputs} onInput={(typed) => setDraft(target, { ...draft, inputs: typed })} />
    </FormDialog>
  );
}

function Excerpt({ bytes }: { bytes: Uint8Array }): JSX.Element {
  return <code>{escape(bytes.subarray(0, MOST_SHOWN))}{bytes.length > MOST_SHOWN && " …"}</code>;
}

const NAMES: Record<CollectionType, string> = { hash: "Field", list: "Index", set: "Member", zset: "Member", stream: "Entry" };

function Subject({ type, name }: { type: CollectionType; name: Uint8Array }): JSX.Element {
  return <p><span class="muted">{NAMES[type]}</span> <Excerpt bytes={name} /></p>;
}

function whatHappened(type: CollectionType, present: Seen | null): string {
  if (!present) return "The element no longer exists.";
  return type === "list" ? "This index now holds another value: the element was changed, or the list has shifted." : "The element has been written since you saw it.";
}

export function ChangeDialog({ target, draft }: { target: KeyRef; draft: ChangeDraft }): JSX.Element {
  const [conflict, setConflict] = useState<ElementConflict | null>(null);
  const { type, name, base, value } = draft;
  const present = conflict?.present ?? null;
  const mine = useMemo(() => toBytes(value), [conflict]);
  const save = async () => {
    const bytes = toBytes(value);
    if (same(bytes, base.value)) {
      notify("Nothing was saved: you have not changed anything.");
      return dropDraft(target);
    }
    const found = await changeElement({ key: target, type, name }, base, bytes);
    if (found && !(found.present && same(found.present.value, bytes))) return setConflict(found);
    notify(found ? "The element already holds your value, so it was not written again." : "Saved.");
    await refreshKey(target);
    dropSavedDraft(target, draft);
  };
  const resolve = (resolved: ChangeDraft | AddDraft) => {
    setDraft(target, resolved);
    setConflict(null);
  };
  const asAddition = () => {
    const named = toText(name, true);
    resolve({ kind: "add", type, creates: false, inputs: type === "hash" ? [named, value] : type === "zset" ? [value, named] : [value] });
  };
  return (
    <FormDialog title="Change an element" action="Save" disabled={conflict !== null} onSubmit={save} hasDraft={useIsEdited(target)} onCancel={() => dropDraft(target)}>
      <Subject type={type} name={name} />
      {conflict && (
        <Alert tone="warning">
          <p><b>Nothing was saved.</b> {whatHappened(type, present)}</p>
          {present && <Difference base={base.value} present={present.value} mine={mine} />}
          <div class="actions">
            {present && <button type="button" onClick={() => resolve({ ...draft, base: present })}>Keep mine, I have seen theirs</button>}
            {present && <button type="button" class="quiet" onClick={() => resolve({ ...draft, base: present, value: toText(present.value) })}>Take theirs</button>}
            {(!present || type === "list") && <button type="button" onClick={asAddition}>Add mine as a new element …</button>}
          </div>
        </Alert>
      )}
      <Input label={type === "zset" ? "Score" : "Value"} rows={8} value={value} onInput={(typed) => setDraft(target, { ...draft, value: typed })} />
    </FormDialog>
  );
}

export interface Removal {
  target: Target;
  seen: Seen;
}

export function RemoveDialog({ removal: { target, seen }, onClose }: { removal: Removal; onClose: () => void }): JSX.Element {
  const [conflict, setConflict] = useState<ElementConflict | null>(null);
  const present = conflict?.present ?? null;
  const remove = async () => {
    const found = await removeElement(target, present ?? seen);
    if (found) return setConflict(found);
    notify("Removed.");
    await refreshKey(target.key);
    onClose();
  };
  // In a list that has shifted, the index names an element that the user never chose.
  const isOver = conflict !== null && (!present || target.type === "list");
  return (
    <FormDialog title="Remove an element" action={conflict && !isOver ? "Remove anyway" : "Remove"} tone="danger" disabled={isOver} onSubmit={remove} onCancel={onClose}>
      <Subject type={target.type} name={target.name} />
      {!conflict && isChangeable(target.type) && <p class="value"><Excerpt bytes={seen.value} /></p>}
      {conflict && (
        <Alert tone="warning">
          <p><b>Nothing was removed.</b> {whatHappened(target.type, present)}</p>
          {present && <Difference base={seen.value} present={present.value} />}
        </Alert>
      )}
    </FormDialog>
  );
}
