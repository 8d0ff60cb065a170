// Light and dark: as the system has it, unless somebody chose.

import { useLayoutEffect, useState } from "preact/hooks";

const KEY = "kvorum-theme";
export type Theme = "system" | "light" | "dark";

const stored = localStorage.getItem(KEY);
let theme: Theme = stored === "light" || stored === "dark" ? stored : "system";
const watchers = new Set<() => void>();
const system = matchMedia("(prefers-color-scheme: dark)");
system.addEventListener("change", () => watchers.forEach((call) => call()));
apply();

function apply(): void {
  if (theme === "system") delete document.documentElement.dataset.theme;
  else document.documentElement.dataset.theme = theme;
}

/** Whether it is dark now. */
export function isDark(): boolean {
  return theme === "dark" || (theme === "system" && system.matches);
}

/** Changes between light and dark; what the system has anyway is not remembered. */
export function toggleTheme(): void {
  const wanted = isDark() ? "light" : "dark";
  theme = (wanted === "dark") === system.matches ? "system" : wanted;
  if (theme === "system") localStorage.removeItem(KEY);
  else localStorage.setItem(KEY, theme);
  apply();
  watchers.forEach((call) => call());
}

/** Whether it is dark, for what is drawn by hand. */
export function useDark(): boolean {
  const [dark, setDark] = useState(isDark());
  useLayoutEffect(() => {
    const look = () => setDark(isDark());
    watchers.add(look);
    return () => void watchers.delete(look);
  }, []);
  return dark;
}
