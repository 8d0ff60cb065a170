// Shows a string as text, JSON or bytes.

import type { JSX } from "preact";
import { useMemo, useState } from "preact/hooks";

import type { StringValue } from "../../api/keys";
import { asText, hexDump, visible } from "../../bytes";
import { many } from "../../format";
import { indented } from "../../json";
import { Choice } from "../../parts";

/** What is drawn of a long value. */
const MOST_SHOWN = 256 * 1024;

type View = "text" | "json" | "hex";

export function Value({ stored }: { stored: StringValue }): JSX.Element {
  const text = useMemo(() => asText(stored.bytes), [stored]);
  const json = useMemo(() => (text === null ? null : indented(text, MOST_SHOWN)), [text]);
  const [chosen, setChosen] = useState<View>();
  const usual: View = text === null ? "hex" : json === null ? "text" : "json";
  const possible = (view: View) => view === "hex" || (view === "json" ? json !== null : text !== null);
  const view = chosen && possible(chosen) ? chosen : usual;
  const options = ([["text", "Text"], ["json", "JSON"], ["hex", "Hex"]] as const).filter(([one]) => possible(one));
  const content = useMemo(() => (view === "hex" ? hexDump(stored.bytes, MOST_SHOWN / 4) : ((view === "json" ? json : text) ?? "")), [stored, view]);
  const drawn = useMemo(() => visible(content.slice(0, MOST_SHOWN)), [content]);
  return (
    <>
      <div class="heading">
        <Choice label="Show as" options={options} value={view} onChange={setChosen} />
        <span class="muted">{many(stored.length, "byte")}</span>
      </div>
      <pre class="value" tabIndex={0}>{drawn}</pre>
      {content.length > MOST_SHOWN && <p class="muted">Only the beginning is shown.</p>}
    </>
  );
}
