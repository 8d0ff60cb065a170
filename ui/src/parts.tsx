// What several pages show.

import type { ComponentChildren } from "preact";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";

import type { Node } from "./api/cluster";
import type { ValueType } from "./api/keys";
import { shown } from "./bytes";

export type Health = "good" | "warning" | "bad" | "unknown";

/** How a node is, as a colour and a word. */
export function healthOf(node: Node): { health: Health; word: string } {
  if (node.state === "down") return { health: "bad", word: "down" };
  if (node.state === "suspect") return { health: "bad", word: "no answer" };
  if (!node.up) return { health: "warning", word: "not connected" };
  if (node.pulse && !node.pulse.serving) return { health: "warning", word: "not serving" };
  if (node.pulse && node.pulse.rebuilding_partitions > 0) return { health: "warning", word: "rebuilding" };
  return { health: "good", word: "up" };
}

export function Dot({ health }: { health: Health }) {
  return <i class={`dot ${health}`} aria-hidden="true" />;
}

export function Badge({ type }: { type: ValueType }) {
  return <span class={`badge ${type}`}>{type}</span>;
}

export function Status({ node }: { node: Node }) {
  const { health, word } = healthOf(node);
  return (
    <span class={`status ${health}`}>
      <Dot health={health} />
      {word}
    </span>
  );
}

/** A command to be copied. */
export function Command({ text }: { text: string }) {
  const [copied, setCopied] = useState(false);
  useEffect(() => {
    if (!copied) return undefined;
    const timer = window.setTimeout(() => setCopied(false), 1500);
    return () => window.clearTimeout(timer);
  }, [copied]);
  const copy = async () => {
    try {
      await navigator.clipboard.writeText(text);
      setCopied(true);
    } catch {
      // Without HTTPS a browser may refuse; the text can still be selected.
    }
  };
  return (
    <span class="command">
      <code>{text}</code>
      <button type="button" class="quiet" onClick={copy} aria-label={`Copy: ${text}`}>
        {copied ? "Copied" : "Copy"}
      </button>
    </span>
  );
}

/** A sentence from the server, whose commands are in backticks. */
export function Sentence({ text }: { text: string }) {
  return <p class="sentence"><Backticks text={text} /></p>;
}

/** Shows what is between backticks as code. */
export function Backticks({ text }: { text: string }) {
  return <>{text.split("`").map((part, at) => (at % 2 ? <code key={at}>{part}</code> : part))}</>;
}

export function Empty({ children }: { children: ComponentChildren }) {
  return <p class="empty">{children}</p>;
}

export function KeyName({ name }: { name: Uint8Array }) {
  return name.length > 0 ? <code>{shown(name)}</code> : <code><i class="muted">the empty key</i></code>;
}

/** The details of an item, beside its list. It takes the focus, which would otherwise have to pass the whole list. */
export function Panel({ label, title, aside, back, children }: {
  label: string;
  title: ComponentChildren;
  aside?: ComponentChildren;
  back: string;
  children: ComponentChildren;
}) {
  const panel = useRef<HTMLElement>(null);
  useLayoutEffect(() => (panel.current?.querySelector<HTMLElement>("input[required]:not([type=password])") ?? panel.current)?.focus(), []);
  return (
    <section ref={panel} class="key" aria-label={label} tabIndex={-1}>
      <header>
        <a class="back" href={back} aria-label="Close">←</a>
        <h2>{title}</h2>
        {aside}
      </header>
      {children}
    </section>
  );
}

/** One of a few, side by side. */
export function Choice<T extends string>({ label, options, value, onChange }: {
  label: string;
  options: readonly (readonly [T, string])[];
  value: T;
  onChange: (value: T) => void;
}) {
  return (
    <div class="choice" role="group" aria-label={label}>
      {options.map(([option, name]) => (
        <button key={option} type="button" aria-pressed={option === value} onClick={() => onChange(option)}>
          {name}
        </button>
      ))}
    </div>
  );
}

/** A field that `/` leads to. */
export function Search({ label, value, placeholder, onInput }: {
  label: string;
  value: string;
  placeholder: string;
  onInput: (value: string) => void;
}) {
  const field = useRef<HTMLInputElement>(null);
  useLayoutEffect(() => {
    const listen = (event: KeyboardEvent) => {
      const typing = event.target instanceof HTMLElement && event.target.matches("input, textarea, select");
      if (event.key !== "/" || typing || event.ctrlKey || event.metaKey || event.altKey) return;
      event.preventDefault();
      field.current?.focus();
    };
    document.addEventListener("keydown", listen);
    return () => document.removeEventListener("keydown", listen);
  }, []);
  return (
    <input
      ref={field}
      type="search"
      aria-label={label}
      placeholder={placeholder}
      value={value}
      spellcheck={false}
      autocomplete="off"
      onInput={(event) => onInput(event.currentTarget.value)}
    />
  );
}

/** For the element that somebody wants to use first when it appears. */
export function useFocus<T extends HTMLElement>() {
  const element = useRef<T>(null);
  // Before the first paint, or keys typed at once would be lost.
  useLayoutEffect(() => element.current?.focus(), []);
  return element;
}

/** The UI of another node. */
export function uiOf(node: Node): string | undefined {
  if (!node.host || !node.http_port) return undefined;
  const host = node.host.includes(":") ? `[${node.host}]` : node.host;
  return `${location.protocol}//${host}:${node.http_port}/ui/`;
}

