// Where one is, in the address behind `#`: so that a look can be sent to somebody else.

import { Store, useStore } from "./store";

export interface Route {
  page: string;
  parameters: URLSearchParams;
}

function present(): Route {
  const [page = "", query = ""] = location.hash.replace(/^#\/?/, "").split("?");
  return { page, parameters: new URLSearchParams(query) };
}

// One store for all components, so that none renders with the address before or after that of its parent.
const route = new Store(present());
window.addEventListener("hashchange", () => route.set(present()));

export function useRoute(): Route {
  return useStore(route);
}

/** The address of a page; parameters without a value are left out, except that a key may be empty. */
export function to(page: string, parameters: Record<string, string | undefined> = {}): string {
  const given = Object.entries(parameters).filter((pair): pair is [string, string] => !!pair[1] || (pair[0] === "key" && pair[1] === ""));
  const query = new URLSearchParams(given).toString();
  return `#/${page}${query ? `?${query}` : ""}`;
}

/** Changes some parameters of the present page, without a new entry in the history. */
export function setParameters(changed: Record<string, string | undefined>): void {
  const { page, parameters } = present();
  replace(to(page, { ...Object.fromEntries(parameters), ...changed }));
}

/** Goes there without a new entry in the history. */
export function replace(address: string): void {
  history.replaceState(null, "", address);
  window.dispatchEvent(new HashChangeEvent("hashchange"));
}

export function go(address: string): void {
  location.hash = address;
}
