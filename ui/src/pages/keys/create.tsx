// Creates a key of any type, and never replaces one.

import type { JSX } from "preact";

import { grantsIn, prefixesWith, useCaller } from "../../access";
import type { Keyspace } from "../../api/cluster";
import { refusal } from "../../api/failure";
import type { ValueType } from "../../api/keys";
import { notify } from "../../change";
import { Form } from "../../form";
import { Empty, Panel } from "../../parts";
import { go } from "../../route";
import { NO_TEXT, toBytes, toText } from "../../text";
import { type NewKeyDraft, dropDraft, dropSavedDraft, setDraft, useDraft } from "./drafts";
import { ElementFields, blankInputs } from "./element-dialogs";
import { addElement } from "./elements";
import { BytesField, TtlField, toMs } from "./fields";
import { putString } from "./writes";

export const TYPES: ValueType[] = ["string", "hash", "list", "set", "zset", "stream"];

export function NewKey({ keyspace, suggested, back, address }: {
  keyspace: Keyspace;
  suggested: Uint8Array;
  back: string;
  address: (key: Uint8Array) => string;
}): JSX.Element {
  const place = { keyspace: keyspace.name };
  const kept = useDraft(place);
  const draft: NewKeyDraft = kept?.kind === "new" ? kept : { kind: "new", name: toText(suggested, true), type: "string", inputs: [NO_TEXT], ttl: "" };
  const { name, type, inputs, ttl } = draft;
  const update = (changed: Partial<NewKeyDraft>) => setDraft(place, { ...draft, ...changed });
  const grants = grantsIn(useCaller(), keyspace.name);
  const mayCollect = keyspace.mode === "strong" && prefixesWith(grants, "read", "write", "txn").length > 0;
  const save = async () => {
    const key = { ...place, name: toBytes(name) };
    const words = inputs.map(toBytes);
    let found;
    if (type === "string") {
      const conflict = await putString(key, keyspace.mode, null, words[0] ?? new Uint8Array(), ttl ? toMs(ttl) : "never");
      found = conflict && (conflict.present?.type ?? "value that has just gone");
    } else {
      found = await addElement(key, type, "none", words, ttl ? toMs(ttl) : undefined);
    }
    if (found) throw refusal(`Nothing was saved: a key of this name exists already, and holds a ${found}.`);
    notify("Created.");
    dropSavedDraft(place, draft);
    go(address(key.name));
  };
  const cancel = () => {
    dropDraft(place);
    go(back);
  };
  const choose = (chosen: ValueType) => {
    // What was typed moves into the fields of the other type, from the last one backwards.
    const blank = chosen === "string" ? [NO_TEXT] : blankInputs(chosen);
    const carried = blank.map((_, at) => inputs.at(at - blank.length) ?? NO_TEXT);
    const fitted = chosen === "set" || chosen === "zset" ? carried.map((text) => toText(toBytes(text), true)) : carried;
    update({ type: chosen, inputs: draft.earlier?.[chosen] ?? fitted, earlier: { ...draft.earlier, ...(inputs.some(({ text }) => text) && { [type]: inputs }) } });
  };
  return (
    <Panel label="New key" title={`New key in ${keyspace.name}`} back={back}>
      {prefixesWith(grants, "read", "write").length === 0 ? <Empty>Creating a key needs the permissions read and write.</Empty> : (
        <Form action="Save" onSubmit={save} onCancel={cancel}>
          <BytesField label="Key" required value={name} onInput={(typed) => update({ name: typed })} />
          {mayCollect && (
            <label class="short">
              Holds a
              <select value={type} onChange={(event) => choose(event.currentTarget.value as ValueType)}>{TYPES.map((one) => <option key={one}>{one}</option>)}</select>
            </label>
          )}
          {type === "string" ? (
            <BytesField label="Value" rows={12} value={inputs[0] ?? NO_TEXT} onInput={(typed) => update({ inputs: [typed] })} />
          ) : (
            <ElementFields type={type} inputs={inputs} onInput={(typed) => update({ inputs: typed })} />
          )}
          <TtlField value={ttl} blank="never" onInput={(typed) => update({ ttl: typed })} />
        </Form>
      )}
    </Panel>
  );
}
