// The whole difference between the versions of a value in a conflict.

import { diffWordsWithSpace } from "diff";
import type { JSX } from "preact";
import { useMemo, useState } from "preact/hooks";

import { asText, same, visible } from "../../bytes";
import { many } from "../../format";
import { Choice } from "../../parts";
import { escape } from "../../words";

/** Unchanged characters that are shown on each side of a change. */
const CONTEXT = 120;
/** Longer texts are not split into words, which would freeze the page. */
const MOST_COMPARED = 1024 * 1024;
const TIMEOUT_MS = 300;

interface Part {
  value: string;
  added?: boolean;
  removed?: boolean;
}

function compare(from: Uint8Array, to: Uint8Array): Part[] {
  const texts = [asText(from), asText(to)];
  const [before = "", after = ""] = texts.includes(null) ? [escape(from), escape(to)] : (texts as string[]);
  // A small change in a long value is found without comparing words.
  const shorter = Math.min(before.length, after.length);
  let start = 0;
  while (start < shorter && before[start] === after[start]) start += 1;
  let end = 0;
  while (start + end < shorter && before.at(-1 - end) === after.at(-1 - end)) end += 1;
  // Back to the bounds of words, where they are near.
  start -= /[^\s"',:]{0,40}$/.exec(before.slice(Math.max(0, start - 40), start))?.[0].length ?? 0;
  end -= /^[^\s"',:]{0,40}/.exec(before.slice(before.length - end, before.length - end + 40))?.[0].length ?? 0;
  const [removed = "", added = ""] = [before, after].map((text) => text.slice(start, text.length - end));
  const words = removed.length + added.length <= MOST_COMPARED ? diffWordsWithSpace(removed, added, { timeout: TIMEOUT_MS }) : undefined;
  const middle = words ?? [{ value: removed, removed: true }, { value: added, added: true }];
  return [{ value: before.slice(0, start) }, ...middle, { value: before.slice(before.length - end) }];
}

function part({ value, added, removed }: Part): JSX.Element {
  if (added) return <ins>{visible(value)}</ins>;
  if (removed) return <del>{visible(value)}</del>;
  if (value.length <= 3 * CONTEXT) return <>{visible(value)}</>;
  return <>{visible(value.slice(0, CONTEXT))}<i class="muted"> … {many(value.length - 2 * CONTEXT, "unchanged character")} … </i>{visible(value.slice(-CONTEXT))}</>;
}

/** `base` is what the user saw, `present` what is stored now, and `mine` what they want to store. */
export function Difference({ base, present, mine }: { base: Uint8Array; present: Uint8Array; mine?: Uint8Array }): JSX.Element {
  const [view, setView] = useState<"theirs" | "mine">("theirs");
  const [from, to] = view === "mine" && mine ? [present, mine] : [base, present];
  const parts = useMemo(() => (same(from, to) ? null : compare(from, to)), [from, to]);
  return (
    <>
      {mine && <Choice label="Difference" options={[["theirs", "What has changed"], ["mine", "What mine would change"]]} value={view} onChange={setView} />}
      {parts ? <pre class="value" tabIndex={0}>{parts.map(part)}</pre> : <p>The value is the same.</p>}
    </>
  );
}
