// Indents JSON without decoding it, so that big numbers, escapes and repeated keys stay as they are stored.

const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|\[\s*\]|\{\s*\}|[{}[\],:]|[^\s"{}[\],:]+/g;

/** Null unless the text is a JSON object or array. Stops after more than `most` characters. */
export function indented(text: string, most: number): string | null {
  if (!isDocument(text)) return null;
  let result = "";
  let depth = 0;
  const line = (): string => `\n${"  ".repeat(depth)}`;
  for (const [token] of text.matchAll(TOKEN)) {
    if (token === "{" || token === "[") {
      depth += 1;
      result += token + line();
    } else if (token === "}" || token === "]") {
      depth -= 1;
      result += line() + token;
    } else if (token === ",") {
      result += token + line();
    } else if (token === ":") {
      result += ": ";
    } else {
      result += token.startsWith('"') ? token : token.replace(/\s/g, "");
    }
    if (result.length > most) break;
  }
  return result;
}

function isDocument(text: string): boolean {
  if (!/^\s*[[{]/.test(text)) return false;
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}
