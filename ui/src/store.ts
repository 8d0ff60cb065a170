// State that outlives the component that shows it.

import { useLayoutEffect, useReducer } from "preact/hooks";

export class Store<T> {
  #value: T;
  readonly #listeners = new Set<() => void>();

  constructor(value: T) {
    this.#value = value;
  }

  get value(): T {
    return this.#value;
  }

  set(value: T): void {
    this.#value = value;
    this.#listeners.forEach((call) => call());
  }

  subscribe(call: () => void): () => void {
    this.#listeners.add(call);
    return () => void this.#listeners.delete(call);
  }
}

export function useRerender(): () => void {
  return useReducer<number, void>((renders) => renders + 1, 0)[1];
}

export function useStore<T>(store: Store<T>): T {
  const rerender = useRerender();
  const { value } = store;
  useLayoutEffect(() => {
    if (store.value !== value) rerender();
    return store.subscribe(rerender);
  }, [store]);
  return value;
}

const resets: (() => void)[] = [];

/** A store for the user's own work. It survives the end of a login, but no other user sees it. */
export function userStore<T>(initial: T): Store<T> {
  const store = new Store(initial);
  resets.push(() => store.set(initial));
  return store;
}

let generation = 0;

/** Like `work`, but never settles if the user has changed meanwhile, so that the next one learns nothing of it. */
export function forThisUser<T>(work: Promise<T>): Promise<T> {
  const began = generation;
  return work.finally(() => (generation === began ? undefined : new Promise(() => {})));
}

export function resetUserStores(): void {
  generation += 1;
  resets.forEach((reset) => reset());
}
