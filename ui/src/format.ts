// Figures as people read them: three digits, a unit, and never a jumping width.

/** 950, 1.24 k, 12.4 k, 1.2 M. */
export function count(value: number): string {
  if (value < 1000) return String(Math.round(value));
  const units = ["k", "M", "G", "T"];
  let scaled = value;
  let unit = -1;
  while (scaled >= 999.5 && unit < units.length - 1) {
    scaled /= 1000;
    unit += 1;
  }
  return `${threeDigits(scaled)} ${units[unit] ?? ""}`;
}

/** The same for an axis, where no figure has more digits than it needs. */
export function short(text: string): string {
  return text.replace(/\.(\d*?)0+(?= )/, (_, digits: string) => (digits ? `.${digits}` : ""));
}

/** 12 B, 1.24 KiB, 34.1 MiB. */
export function size(bytes: number): string {
  if (bytes < 1024) return `${bytes} B`;
  const units = ["KiB", "MiB", "GiB", "TiB"];
  let scaled = bytes;
  let unit = -1;
  while (scaled >= 1023.5 && unit < units.length - 1) {
    scaled /= 1024;
    unit += 1;
  }
  return `${threeDigits(scaled)} ${units[unit] ?? ""}`;
}

/** 850 µs, 1.24 ms, 2.1 s. Nothing was measured if it is zero. */
export function micros(value: number): string {
  if (value <= 0) return "–";
  if (value < 1000) return `${Math.round(value)} µs`;
  if (value < 999_500) return `${threeDigits(value / 1000)} ms`;
  return `${threeDigits(value / 1_000_000)} s`;
}

function threeDigits(value: number): string {
  return value < 10 ? value.toFixed(2) : value < 100 ? value.toFixed(1) : value.toFixed(0);
}

/** 12 s, 5 min, 3 h, 4 d. */
export function span(seconds: number): string {
  const units: [number, string][] = [
    [365 * 86_400, "years"],
    [86_400, "d"],
    [3600, "h"],
    [60, "min"],
  ];
  const unit = units.find(([length]) => seconds >= 2 * length);
  if (!unit) return `${Math.max(0, Math.round(seconds))} s`;
  return `${Math.floor(seconds / unit[0])} ${unit[1]}`;
}

/** Since a moment in milliseconds since 1970; times of the cluster are told in whole seconds. */
export function ago(atMs: number): string {
  const seconds = (Date.now() - atMs) / 1000;
  return seconds < 3 ? "just now" : `${span(seconds)} ago`;
}

/** 14:02:31, in the time of whoever looks. */
export function time(atMs: number): string {
  return new Date(atMs).toLocaleTimeString("en-GB");
}

/** 2026-03-01 14:02:31. */
export function dateTime(atMs: number): string {
  const at = new Date(atMs);
  return `${at.toLocaleDateString("sv-SE")} ${time(atMs)}`;
}

/** never, or: in 5 min, 2026-03-01 14:02:31. */
export function expiry(atMs: number | undefined): string {
  if (!atMs) return "never";
  const left = `in ${span((atMs - Date.now()) / 1000)}`;
  return atMs < Date.UTC(10_000) ? `${left}, ${dateTime(atMs)}` : left;
}

/** A sentence of the server, which begins in lower case, as a heading. */
export function capitalized(text: string): string {
  return `${text.charAt(0).toUpperCase()}${text.slice(1)}`;
}

/** The exact number, with thin spaces. */
export function exact(value: number): string {
  return value.toLocaleString("en-US").replaceAll(",", "\u202f");
}

/** One node, 2 nodes. */
export function many(number: number, one: string, several = `${one}s`): string {
  return `${exact(number)} ${number === 1 ? one : several}`;
}

/** When a version was stamped: its first digits are milliseconds since 2020, then a counter. */
export function stampedMs(version: string): number {
  return Number(BigInt(`0x${version.slice(0, 12)}`)) + 1_577_836_800_000;
}
