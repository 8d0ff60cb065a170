// A size limit as text that can be edited without rounding, such as 512MiB.

const UNITS = ["B", "KiB", "MiB", "GiB", "TiB"];

/** Empty for zero, which is no limit. */
export function formatSize(bytes: number): string {
  if (!bytes) return "";
  const power = UNITS.findLastIndex((_, at) => bytes % 1024 ** at === 0);
  return `${bytes / 1024 ** power}${UNITS[power]}`;
}

/** Undefined if the text is malformed. */
export function parseSize(text: string): number | undefined {
  if (text.trim() === "") return 0;
  const [, number, unit = ""] = /^\s*(\d+(?:\.\d+)?)\s*([a-z]*)\s*$/i.exec(text) ?? [];
  const power = unit ? UNITS.findIndex((one) => one.toLowerCase() === unit.toLowerCase()) : 0;
  const bytes = Math.ceil(Number(number) * 1024 ** power);
  return power >= 0 && Number.isSafeInteger(bytes) ? bytes : undefined;
}
