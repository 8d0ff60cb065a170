// Where one is, in the address behind `#`: so that a look can be sent to somebody else.

import { useLayoutEffect, useState } from "preact/hooks";

export interface Route {
  page: string;
  parameters: URLSearchParams;
}

function present(): Route {
  const [page = "", query = ""] = location.hash.replace(/^#\/?/, "").split("?");
  return { page, parameters: new URLSearchParams(query) };
}

export function useRoute(): Route {
  const [route, setRoute] = useState(present);
  // `useEffect` runs after the first paint, and would miss a navigation before it.
  useLayoutEffect(() => {
    const look = () => setRoute(present());
    window.addEventListener("hashchange", look);
    return () => window.removeEventListener("hashchange", look);
  }, []);
  return route;
}

/** The address of a page; parameters without a value are left out. */
export function to(page: string, parameters: Record<string, string | undefined> = {}): string {
  const given = Object.entries(parameters).filter((pair): pair is [string, string] => !!pair[1]);
  const query = new URLSearchParams(given).toString();
  return `#/${page}${query ? `?${query}` : ""}`;
}

/** Goes there without a new entry in the history. */
export function replace(address: string): void {
  history.replaceState(null, "", address);
  window.dispatchEvent(new HashChangeEvent("hashchange"));
}

export function go(address: string): void {
  location.hash = address;
}
