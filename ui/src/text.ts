// Any bytes as the text of an input field. A textarea turns CRLF and CR into LF and obeys bidirectional overrides,
// and a value must survive that.

import { asText, ofText, visible } from "./bytes";
import { escape, unescape } from "./words";

export interface Text {
  /** The content of the field. */
  text: string;
  /** `escaped` is for mixed endings, control characters and binary data: CR is written `\r`, a byte `\x00`, and a backslash `\\`. */
  endings: "lf" | "crlf" | "escaped";
  /** A byte order mark is invisible, so it is kept out of the cursor's reach. */
  bom: boolean;
}

export const NO_TEXT: Text = { text: "", endings: "lf", bom: false };

const BOM = "\ufeff";

export function toText(bytes: Uint8Array, oneLine = false): Text {
  const value = asText(bytes);
  if (value === null || (oneLine && /[\r\n]/.test(value))) return { text: escape(bytes), endings: "escaped", bom: false };
  const bom = value.startsWith(BOM);
  const text = bom ? value.slice(1) : value;
  if (visible(text) === text) {
    if (!text.includes("\r")) return { text, endings: "lf", bom };
    if (!/[\r\n]/.test(text.replaceAll("\r\n", ""))) return { text: text.replaceAll("\r\n", "\n"), endings: "crlf", bom };
  }
  return withEscapes({ text, endings: "lf", bom });
}

/** The same bytes in the escaped form. */
export function withEscapes({ text, endings, bom }: Text): Text {
  const whole = endings === "crlf" ? text.replaceAll("\n", "\r\n") : text;
  return { text: visible(whole.replaceAll("\\", "\\\\").replaceAll("\r", "\\r")), endings: "escaped", bom };
}

/** The inverse of `toText`. */
export function toBytes({ text, endings, bom }: Text): Uint8Array {
  const start = bom ? BOM : "";
  if (endings === "lf") return ofText(start + text);
  if (endings === "crlf") return ofText(start + text.replaceAll("\n", "\r\n"));
  return unescape(start + text, /\\(x[\da-fA-F]{2}|[\\r])/);
}

/** Explains how the saved bytes differ from the field; empty if they do not. */
export function textHint({ endings, bom }: Text): string {
  const hints = {
    lf: "",
    crlf: "Lines are saved with CRLF endings.",
    escaped: "Here \\r stands for a carriage return, \\x00 for a byte and \\\\ for a backslash.",
  };
  return `${hints[endings]} ${bom ? "The byte order mark is kept." : ""}`.trim();
}
