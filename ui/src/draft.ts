// A textarea turns CRLF and CR into LF. A draft is a value in a form that survives that.

export interface Draft {
  /** The content of the textarea. */
  text: string;
  /** `escaped` is for lone CRs and mixed endings: CR is written `\r`, and a backslash `\\`. */
  endings: "lf" | "crlf" | "escaped";
  /** A byte order mark is invisible, so it is kept out of the cursor's reach. */
  bom: boolean;
}

const BOM = "\ufeff";

export function toDraft(value: string): Draft {
  const bom = value.startsWith(BOM);
  const text = bom ? value.slice(1) : value;
  if (!text.includes("\r")) return { text, endings: "lf", bom };
  if (!/[\r\n]/.test(text.replaceAll("\r\n", ""))) return { text: text.replaceAll("\r\n", "\n"), endings: "crlf", bom };
  return { text: text.replaceAll("\\", "\\\\").replaceAll("\r", "\\r"), endings: "escaped", bom };
}

/** The inverse of `toDraft`. */
export function fromDraft({ text, endings, bom }: Draft): string {
  const start = bom ? BOM : "";
  if (endings === "lf") return start + text;
  if (endings === "crlf") return start + text.replaceAll("\n", "\r\n");
  return start + text.replace(/\\[\\r]/g, (escape) => (escape === "\\r" ? "\r" : "\\"));
}

/** Explains how the saved value differs from the textarea; empty if it does not. */
export function draftHint({ endings, bom }: Draft): string {
  const hints = {
    lf: "",
    crlf: "Lines are saved with CRLF endings.",
    escaped: "In this value, \\r stands for a carriage return and \\\\ for a backslash.",
  };
  return `${hints[endings]} ${bom ? "The byte order mark is kept." : ""}`.trim();
}
