// Any bytes as text that can be typed, with the quoting of redis-cli.

import { refusal } from "./api/failure";
import { ofText, shown } from "./bytes";

const BACKSLASH = 0x5c;
const LETTERS: Record<string, string> = { n: "\n", r: "\r", t: "\t", b: "\b", a: "\x07" };

/** Like `shown`, but reversible: a backslash is doubled. */
export function escape(bytes: Uint8Array): string {
  return shown(Uint8Array.from([...bytes].flatMap((byte) => (byte === BACKSLASH ? [byte, byte] : [byte]))));
}

/** The inverse of `escape`. `sequences` captures what counts as an escape sequence. */
export function unescape(text: string, sequences = /\\(x[\da-fA-F]{2}|\\)/): Uint8Array {
  const bytes = text.split(sequences).flatMap((part, at) => {
    if (at % 2 === 0) return [...ofText(part)];
    return part.length === 3 ? [Number.parseInt(part.slice(1), 16)] : [...ofText(LETTERS[part] ?? part)];
  });
  return Uint8Array.from(bytes);
}

/** The words of a command line. Throws if a quote is misplaced. */
export function split(line: string): Uint8Array[] {
  const word = /[ \t]*(?:"((?:\\.|[^"\\])*)"|'((?:\\'|[^'])*)'|([^ \t"']+))(?:[ \t]+|$)/suy;
  const words: Uint8Array[] = [];
  while (word.lastIndex < line.length) {
    const found = word.exec(line);
    if (!found) throw refusal("quotes must enclose a whole argument");
    const [, double, single, bare = ""] = found;
    words.push(double === undefined ? ofText(single?.replaceAll("\\'", "'") ?? bare) : unescape(double, /\\(x[\da-fA-F]{2}|.)/su));
  }
  return words;
}
