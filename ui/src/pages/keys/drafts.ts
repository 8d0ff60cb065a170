// Unsaved edits. They outlive their page, their key and the login, until they are saved or cancelled.

import type { CollectionType, KeyRef, StringValue, ValueType } from "../../api/keys";
import { inPath } from "../../bytes";
import { useStore, userStore } from "../../store";
import type { Text } from "../../text";
import type { Seen } from "./elements";

export interface StringDraft {
  kind: "string";
  /** What the writer began with: what is read meanwhile must not slip in. */
  base: StringValue | null;
  value: Text;
  /** Empty to keep the expiry. */
  ttl: string;
  persist: boolean;
}

export interface AddDraft {
  kind: "add";
  type: CollectionType;
  /** The user has seen that the key is gone. */
  creates: boolean;
  inputs: Text[];
}

export interface ChangeDraft {
  kind: "change";
  type: CollectionType;
  name: Uint8Array;
  base: Seen;
  value: Text;
}

export interface NewKeyDraft {
  kind: "new";
  name: Text;
  type: ValueType;
  inputs: Text[];
  /** What was typed for the types that were chosen before. */
  earlier?: Partial<Record<ValueType, Text[]>>;
  ttl: string;
}

export type Draft = StringDraft | AddDraft | ChangeDraft | NewKeyDraft;

/** A key, or without a name the new key of a keyspace. */
type Place = Pick<KeyRef, "keyspace"> & Partial<KeyRef>;

export interface Entry {
  place: Place;
  draft: Draft;
  /** False while the editor has only been opened. */
  edited: boolean;
}

const drafts = userStore<Record<string, Entry>>({});

window.addEventListener("beforeunload", (event) => {
  if (Object.values(drafts.value).some(({ edited }) => edited)) event.preventDefault();
});

function idOf({ keyspace, name }: Place): string {
  return name ? `key ${keyspace}/${inPath(name)}` : `new ${keyspace}`;
}

export function useDraft(place: Place): Draft | undefined {
  return useStore(drafts)[idOf(place)]?.draft;
}

export function useEditedDrafts(): Entry[] {
  return Object.values(useStore(drafts)).filter(({ edited }) => edited);
}

export function setDraft(place: Place, draft: Draft, edited = true): void {
  drafts.set({ ...drafts.value, [idOf(place)]: { place, draft, edited } });
}

export function dropDraft(place: Place): void {
  drafts.set(Object.fromEntries(Object.entries(drafts.value).filter(([id]) => id !== idOf(place))));
}

/** Keeps what was typed while the save was under way. */
export function dropSavedDraft(place: Place, saved: Draft): void {
  if (drafts.value[idOf(place)]?.draft === saved) dropDraft(place);
}

export function useIsEdited(place: Place): boolean {
  return useStore(drafts)[idOf(place)]?.edited ?? false;
}

export function dropDraftIfUnedited(place: Place): void {
  if (drafts.value[idOf(place)]?.edited === false) dropDraft(place);
}
