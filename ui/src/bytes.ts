// Keys and values are bytes. They are shown as text where they are text, and never as markup.

const encoder = new TextEncoder();

/** The bytes of a text as people type it. */
export function ofText(text: string): Uint8Array<ArrayBuffer> {
  return encoder.encode(text);
}

/** The bytes that a pair of JSON fields stands for. */
export function ofJson(text: string | undefined, base64: string | undefined): Uint8Array<ArrayBuffer> {
  if (text !== undefined) return ofText(text);
  // `Uint8Array.from` would first make an array of the letters, which is too slow for a long value.
  const letters = atob(base64 ?? "");
  const bytes = new Uint8Array(letters.length);
  for (let at = 0; at < letters.length; at++) bytes[at] = letters.charCodeAt(at);
  return bytes;
}

export function base64(bytes: Uint8Array): string {
  return btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""));
}

/** The text that bytes are in UTF-8, if they are. */
export function asText(bytes: Uint8Array): string | null {
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes);
  } catch {
    return null;
  }
}

/** Bytes on one line: what is no printable text is escaped, as in `\x00`. */
export function shown(bytes: Uint8Array): string {
  const text = asText(bytes);
  if (text === null) {
    return Array.from(bytes, (byte) => (byte > 31 && byte < 127 ? String.fromCharCode(byte) : escaped(byte))).join("");
  }
  // Control characters, the byte order mark, and those that turn the direction of writing.
  // oxlint-disable-next-line no-control-regex
  return text.replace(/[\u0000-\u001f\u007f-\u009f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069\ufeff]/gu, (letter) => {
    return Array.from(ofText(letter), escaped).join("");
  });
}

/** Text of several lines, escaped like `shown` except for tabs and line endings. */
export function visible(text: string): string {
  return text.replace(/[^\t\r\n -~]+|\r(?!\n)/gu, (part) => shown(ofText(part)));
}

function escaped(byte: number): string {
  return `\\x${byte.toString(16).padStart(2, "0")}`;
}

/** Bytes as a part of a path or a query. */
export function inPath(bytes: Uint8Array): string {
  const plain = /[A-Za-z0-9_~-]/;
  return Array.from(bytes, (byte) => {
    const letter = String.fromCharCode(byte);
    return plain.test(letter) ? letter : `%${byte.toString(16).padStart(2, "0").toUpperCase()}`;
  }).join("");
}

/** What `inPath` wrote. */
export function ofPath(text: string): Uint8Array<ArrayBuffer> {
  const bytes: number[] = [];
  for (let at = 0; at < text.length; at += 1) {
    const code = text[at] === "%" ? Number.parseInt(text.slice(at + 1, at + 3), 16) : Number.NaN;
    if (Number.isNaN(code)) {
      bytes.push(...ofText(text[at] ?? ""));
    } else {
      bytes.push(code);
      at += 2;
    }
  }
  return Uint8Array.from(bytes);
}

/** Lines of sixteen bytes: place, bytes, text. */
export function hexDump(bytes: Uint8Array, most: number): string {
  const lines: string[] = [];
  for (let at = 0; at < Math.min(bytes.length, most); at += 16) {
    const row = bytes.subarray(at, at + 16);
    const hex = Array.from(row, (byte) => byte.toString(16).padStart(2, "0"));
    const left = hex.slice(0, 8).join(" ").padEnd(23);
    const right = hex.slice(8).join(" ").padEnd(23);
    const text = Array.from(row, (byte) => (byte > 31 && byte < 127 ? String.fromCharCode(byte) : "·"));
    lines.push(`${at.toString(16).padStart(6, "0")}  ${left}  ${right}  ${text.join("")}`);
  }
  return lines.join("\n");
}

export function startsWith(bytes: Uint8Array, prefix: Uint8Array): boolean {
  return same(bytes.subarray(0, prefix.length), prefix);
}

/** Whether two byte strings are the same. */
export function same(a: Uint8Array, b: Uint8Array): boolean {
  return a.length === b.length && a.every((byte, at) => byte === b[at]);
}
