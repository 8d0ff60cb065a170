// Paths whose parameters are any bytes.

import { inPath, ofText } from "../bytes";

export type Parameters = Record<string, string | number | boolean | undefined>;

/** Browsers remove these from a path, however they are encoded. */
const UNSENDABLE = ["%2E", "%2E%2E"];

/** Fills in each `{name}`. A value that cannot be in a path goes into the query, with `-` in its place. */
export function pathWith(template: string, values: Record<string, Uint8Array>, query: Parameters = {}): string {
  const pairs = Object.entries(query).flatMap(([name, value]) => (value === undefined ? [] : [`${name}=${inPath(ofText(String(value)))}`]));
  let path = template;
  for (const [name, bytes] of Object.entries(values)) {
    const encoded = inPath(bytes);
    const inQuery = UNSENDABLE.includes(encoded);
    if (inQuery) pairs.push(`${name}=${encoded}`);
    path = path.replace(`{${name}}`, inQuery ? "-" : encoded);
  }
  return pairs.length > 0 ? `${path}?${pairs.join("&")}` : path;
}
