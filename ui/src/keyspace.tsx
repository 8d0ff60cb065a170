// The chosen keyspace. The address names it, and the links between pages carry it along.

import type { JSX } from "preact";
import { useLayoutEffect } from "preact/hooks";

import type { Keyspace } from "./api/cluster";
import { Choice } from "./parts";
import { useRoute } from "./route";
import { userStore } from "./store";

const KEY = "kvorum-keyspace";

export const lastKeyspace = userStore<string | undefined>(undefined);
lastKeyspace.set(sessionStorage.getItem(KEY) ?? undefined);
lastKeyspace.subscribe(() => (lastKeyspace.value ? sessionStorage.setItem(KEY, lastKeyspace.value) : sessionStorage.removeItem(KEY)));

/** No other stands in for a keyspace that the address names: a key or command would reach its namesake there. */
export function useKeyspace(keyspaces: Keyspace[]): { name: string; keyspace: Keyspace | undefined } {
  const name = useRoute().parameters.get("ks") ?? keyspaces[0]?.name ?? "";
  useLayoutEffect(() => lastKeyspace.set(name || undefined), [name]);
  return { name, keyspace: keyspaces.find((one) => one.name === name) };
}

export function KeyspaceChoice({ keyspaces, name, onChange }: { keyspaces: Keyspace[]; name: string; onChange: (name: string) => void }): JSX.Element | null {
  if (keyspaces.length === 0) return null;
  return <Choice label="Keyspace" options={keyspaces.map((one) => [one.name, one.name] as const)} value={name} onChange={onChange} />;
}

export function NoKeyspace({ name }: { name: string }): JSX.Element {
  return <p class="empty">{name ? `There is no keyspace ${name} that you may use.` : "There is no keyspace that you may use."}</p>;
}
