// A textarea turns CRLF and CR into LF, and obeys bidirectional overrides. A draft is a value in a form that survives that.

import { ofText, visible } from "./bytes";
import { unescape } from "./words";

export interface Draft {
  /** The content of the textarea. */
  text: string;
  /** `escaped` is for mixed endings and control characters: CR is written `\r`, a byte `\x00`, and a backslash `\\`. */
  endings: "lf" | "crlf" | "escaped";
  /** A byte order mark is invisible, so it is kept out of the cursor's reach. */
  bom: boolean;
}

const BOM = "\ufeff";

export function toDraft(value: string): Draft {
  const bom = value.startsWith(BOM);
  const text = bom ? value.slice(1) : value;
  if (visible(text) === text) {
    if (!text.includes("\r")) return { text, endings: "lf", bom };
    if (!/[\r\n]/.test(text.replaceAll("\r\n", ""))) return { text: text.replaceAll("\r\n", "\n"), endings: "crlf", bom };
  }
  return { text: visible(text.replaceAll("\\", "\\\\").replaceAll("\r", "\\r")), endings: "escaped", bom };
}

/** The inverse of `toDraft`, as the bytes to store. */
export function fromDraft({ text, endings, bom }: Draft): Uint8Array<ArrayBuffer> {
  const start = bom ? BOM : "";
  if (endings === "lf") return ofText(start + text);
  if (endings === "crlf") return ofText(start + text.replaceAll("\n", "\r\n"));
  return new Uint8Array(unescape(start + text, /\\(x[\da-fA-F]{2}|[\\r])/));
}

/** Explains how the saved value differs from the textarea; empty if it does not. */
export function draftHint({ endings, bom }: Draft): string {
  const hints = {
    lf: "",
    crlf: "Lines are saved with CRLF endings.",
    escaped: "In this value, \\r stands for a carriage return, \\x00 for a byte and \\\\ for a backslash.",
  };
  return `${hints[endings]} ${bom ? "The byte order mark is kept." : ""}`.trim();
}
