// The input fields of all editors of keys and elements.

import type { JSX } from "preact";
import { useId, useState } from "preact/hooks";

import { type Text, textHint, toBytes, toText, withEscapes } from "../../text";

/** Text is stored as typed. With escapes turned on, any byte can be typed. Without `rows` it has one line. */
export function BytesField({ label, value, rows, required = false, onInput }: {
  label: string;
  value: Text;
  rows?: number;
  required?: boolean;
  onInput: (value: Text) => void;
}): JSX.Element {
  const id = useId();
  const [refused, setRefused] = useState("");
  const escaped = value.endings === "escaped";
  const toggle = (event: Event) => {
    const toggled = escaped ? toText(toBytes(value), !rows) : withEscapes(value);
    const isStuck = escaped && toggled.endings === "escaped";
    if (isStuck) event.preventDefault();
    else onInput(toggled);
    setRefused(isStuck ? "These bytes can be shown only with escapes." : "");
  };
  // A field of one line would turn line breaks into spaces, which names something else.
  const check = (event: Event, inserted: DataTransfer | null) => {
    if (!/[\r\n]/.test(inserted?.getData("text/plain") ?? "")) return;
    event.preventDefault();
    setRefused("Nothing was inserted: the text has a line break. Turn escapes on, and type \\x0a for it.");
  };
  const input = (event: { currentTarget: { value: string } }) => {
    setRefused("");
    onInput({ ...value, text: event.currentTarget.value });
  };
  const common = { id, name: label, required, value: value.text, spellcheck: false, autocomplete: "off", onInput: input };
  return (
    <div class="bytes" role="group">
      <label for={id}>{label}</label>
      {rows ? <textarea {...common} rows={rows} /> : <input {...common} onPaste={(event) => check(event, event.clipboardData)} onDrop={(event) => check(event, event.dataTransfer)} />}
      <label class="check"><input type="checkbox" checked={escaped} onClick={toggle} />Escapes</label>
      {textHint(value) && <p class="muted">{textHint(value)}</p>}
      {refused && <p class="notice bad" role="alert">{refused}</p>}
    </div>
  );
}

/** It is required unless `blank` says what its absence means. */
export function TtlField({ value, blank = "", disabled = false, onInput }: { value: string; blank?: string; disabled?: boolean; onInput: (value: string) => void }): JSX.Element {
  return (
    <label class="short">
      TTL in seconds
      <input name="ttl" type="number" min="0.001" max="1e12" step="any" required={!blank} disabled={disabled} placeholder={blank} value={value}
        onInput={(event) => onInput(event.currentTarget.value)} />
    </label>
  );
}

export function toMs(seconds: string): number {
  return Math.round(Number(seconds) * 1000);
}
