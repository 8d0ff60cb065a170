// Subscribes and publishes with the permissions of the logged-in user.

import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";

import { Failure, explain } from "../api";
import { inPath, ofJson, ofText, shown, visible } from "../bytes";
import { events } from "../events";
import { many, time } from "../format";
import { Choice, type Column, Table } from "../parts";
import { type Reply, command, plain } from "../redis";

const MOST_MESSAGES = 500;
/** Characters that are kept of a message. */
const MOST_SHOWN = 2000;
const RENDER_INTERVAL_MS = 200;

const KINDS = [
  ["pattern", "Pattern"],
  ["channel", "Channel"],
  ["shard_channel", "Shard channel"],
] as const;
type Kind = (typeof KINDS)[number][0];

interface Message {
  number: number;
  at_ms: number;
  channel: string;
  text: string;
}

const COLUMNS: Column<Message>[] = [
  { name: "Received", cell: (one) => time(one.at_ms) },
  { name: "Channel", cell: (one) => <code>{one.channel}</code> },
  { name: "Message", cell: (one) => <code>{one.text}</code> },
];

function excerpt(reply: Reply | undefined): string {
  const isText = typeof reply === "string";
  const whole = isText ? reply : (reply as { base64: string }).base64;
  const start = whole.slice(0, MOST_SHOWN);
  return shown(isText ? ofText(start) : ofJson(undefined, start)) + (start === whole ? "" : " …");
}

/** Subscribes while there is a query. The messages stay until the next subscription. */
function useSubscription(query: string, onError: (reason: string) => void): { messages: Message[]; confirmed: boolean } {
  const [messages, setMessages] = useState<Message[]>([]);
  const [confirmed, setConfirmed] = useState(false);
  useEffect(() => {
    if (!query) return undefined;
    const ending = new AbortController();
    let newest: Message[] = [];
    let number = 0;
    setMessages(newest);
    // Rendering each message at once would fall behind on a busy channel.
    const timer = window.setInterval(() => setMessages(newest), RENDER_INTERVAL_MS);
    const receive = async (): Promise<void> => {
      for await (const replies of events<Reply[]>(`/v1/subscribe?${query}`, ending.signal)) {
        setConfirmed(true);
        const published = replies.filter(([kind]) => plain(kind).endsWith("message"));
        number += published.length;
        const added = published.slice(-MOST_MESSAGES).reverse().map((reply, age) => (
          { number: number - age, at_ms: Date.now(), channel: excerpt(reply.at(-2)), text: excerpt(reply.at(-1)) }
        ));
        newest = [...added, ...newest].slice(0, MOST_MESSAGES);
      }
    };
    receive().catch((error: unknown) => {
      if (!ending.signal.aborted) onError(error instanceof Failure ? visible(error.message) : "the connection was lost");
    });
    return () => {
      ending.abort();
      window.clearInterval(timer);
      setMessages(newest);
      setConfirmed(false);
    };
  }, [query]);
  return { messages, confirmed };
}

/** Channels belong to no keyspace, but the command endpoint needs one. */
export function PubSubPage({ keyspace }: { keyspace: string }): JSX.Element {
  const [kind, setKind] = useState<Kind>("pattern");
  const [topic, setTopic] = useState("*");
  const [query, setQuery] = useState("");
  const [error, setError] = useState("");
  const { messages, confirmed } = useSubscription(query, (reason) => {
    setQuery("");
    setError(reason);
  });
  const toggle = (event: Event): void => {
    event.preventDefault();
    setError("");
    setQuery(query ? "" : `${kind}=${inPath(ofText(topic))}`);
  };
  const choose = (chosen: Kind): void => {
    setKind(chosen);
    if (chosen !== kind) setQuery("");
  };
  const total = messages[0]?.number ?? 0;
  const state = confirmed ? "Subscribed" : query ? "Subscribing" : "Not subscribed";
  return (
    <div class="console">
      <div class="heading">
        <h1>Pub/Sub</h1>
        <Choice label="Kind of subscription" options={KINDS} value={kind} onChange={choose} />
      </div>
      <form class="tools" onSubmit={toggle}>
        <input aria-label="Subscribe to" required disabled={query !== ""} autocomplete="off" spellcheck={false} value={topic}
          onInput={(event) => setTopic(event.currentTarget.value)} />
        <button type="submit" class="primary">{query ? "Unsubscribe" : "Subscribe"}</button>
      </form>
      <Publisher keyspace={keyspace} name={kind === "shard_channel" ? "SPUBLISH" : "PUBLISH"} />
      {error && <p class="notice bad" role="alert">{error}</p>}
      <p class="muted">{state} · {many(total, "message")}{total > MOST_MESSAGES && `, of which the last ${MOST_MESSAGES} are shown`}</p>
      {total > 0 && <Table label="Messages" columns={COLUMNS} rows={messages} id={(one) => one.number} />}
    </div>
  );
}

function Publisher({ keyspace, name }: { keyspace: string; name: string }): JSX.Element {
  const [channel, setChannel] = useState("");
  const [message, setMessage] = useState("");
  const [outcome, setOutcome] = useState({ text: "", tone: "" });
  const publish = async (event: Event): Promise<void> => {
    event.preventDefault();
    setOutcome({ text: "Publishing …", tone: "muted" });
    try {
      const receivers = Number(plain(await command(keyspace, [name, channel, message])));
      setOutcome({ text: `Published to ${many(receivers, "subscriber")}.`, tone: "muted" });
    } catch (error) {
      setOutcome({ text: explain(error), tone: "bad" });
    }
  };
  return (
    <>
      <form class="tools" onSubmit={publish}>
        <input aria-label="Channel" placeholder="Channel" required autocomplete="off" spellcheck={false} value={channel}
          onInput={(event) => setChannel(event.currentTarget.value)} />
        <textarea aria-label="Message" placeholder="Message" rows={1} spellcheck={false} value={message}
          onInput={(event) => setMessage(event.currentTarget.value)} />
        <button type="submit">Publish</button>
      </form>
      {outcome.text && <output class={outcome.tone}>{outcome.text}</output>}
    </>
  );
}
