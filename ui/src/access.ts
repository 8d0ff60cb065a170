// What the logged-in user may do. The server decides; this only keeps pages from offering what it would refuse.

import { createContext } from "preact";
import { useContext } from "preact/hooks";

import type { KeyRef } from "./api/keys";
import type { Caller, Grant, Verb } from "./api/login";
import { ofText, startsWith } from "./bytes";

export const CallerContext = createContext<Caller | null>(null);

export function useCaller(): Caller {
  const caller = useContext(CallerContext);
  if (!caller) throw new Error("a page is shown without a login");
  return caller;
}

export function grantsIn({ keyspaces }: Caller, keyspace: string): Grant[] {
  return keyspaces && Object.hasOwn(keyspaces, keyspace) ? (keyspaces[keyspace] ?? []) : [];
}

function allows(grants: Grant[], name: Uint8Array, verbs: Verb[]): boolean {
  return verbs.every((verb) => grants.some((grant) => grant.verbs.includes(verb) && startsWith(name, ofText(grant.prefix))));
}

/** Whether the caller has all these verbs on a key, or on all keys with this prefix. */
export function may(caller: Caller, { keyspace, name }: KeyRef, ...verbs: Verb[]): boolean {
  return allows(grantsIn(caller, keyspace), name, verbs);
}

export function mayOnAllKeys(caller: Caller, keyspace: string, ...verbs: Verb[]): boolean {
  return may(caller, { keyspace, name: new Uint8Array() }, ...verbs);
}

/** The prefixes on which the grants give all these verbs. */
export function prefixesWith(grants: Grant[], ...verbs: Verb[]): string[] {
  return [...new Set(grants.map(({ prefix }) => prefix))].filter((prefix) => allows(grants, ofText(prefix), verbs));
}

/** Whether the caller has one of these verbs on some key of the keyspace. */
export function hasAny(caller: Caller, keyspace: string, verbs: Verb[]): boolean {
  return grantsIn(caller, keyspace).some((grant) => verbs.some((verb) => grant.verbs.includes(verb)));
}
