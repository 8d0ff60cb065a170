// The state of a form that waits for the same user when a login ends.

import { useLayoutEffect, useMemo } from "preact/hooks";

import { session } from "./api/session";
import { Store, useStore, userStore } from "./store";

/** A name, or the object for which a dialog was opened, so that the next opening begins afresh. */
type Id = string | object;

// A store for each, so that a reply that comes late changes no draft of the next user.
const drafts = userStore<ReadonlyMap<Id, Store<unknown>>>(new Map());

/** Like `useState`, but the value stays if the form closes because the login has ended. It must hold no password or token. */
export function useFormDraft<T>(id: Id, initial: T): [T, (value: T) => void] {
  const draft = useMemo(() => (drafts.value.get(id) as Store<T> | undefined) ?? new Store(initial), [id]);
  useLayoutEffect(() => {
    drafts.set(new Map(drafts.value).set(id, draft));
    return () => {
      if (session.value.state === "in") drafts.set(new Map([...drafts.value].filter(([, other]) => other !== draft)));
    };
  }, [draft]);
  return [useStore(draft), (value) => draft.set(value)];
}
