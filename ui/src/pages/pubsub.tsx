// Subscribes and publishes with the permissions of the logged-in user.

import type { JSX } from "preact";
import { useState } from "preact/hooks";

import { prefixesWith, useCaller } from "../access";
import { command, plain } from "../api/redis";
import { Failed, useChange } from "../change";
import { many, time } from "../format";
import { Choice } from "../parts";
import { useStore } from "../store";
import { type Column, Table } from "../table";
import { type Kind, MOST_MESSAGES, type Message, subscribe, subscription, unsubscribe, update } from "./subscription";

const KINDS = [
  ["pattern", "Pattern"],
  ["channel", "Channel"],
  ["shard_channel", "Shard channel"],
] as const;

const COLUMNS: Column<Message>[] = [
  { name: "Received", cell: (one) => time(one.at_ms) },
  { name: "Channel", cell: (one) => <code>{one.channel}</code> },
  { name: "Message", cell: (one) => <code>{one.text}</code> },
];

/** Channels belong to no keyspace, but the command endpoint needs one. */
export function PubSubPage({ keyspace }: { keyspace: string }): JSX.Element {
  const { channels } = useCaller();
  const [readable] = prefixesWith(channels, "read");
  const { kind, topic = `${readable ?? ""}*`, state, messages, error } = useStore(subscription);
  const isActive = state !== "Not subscribed";
  const toggle = (event: Event): void => {
    event.preventDefault();
    if (isActive) unsubscribe();
    else void subscribe(kind, topic);
  };
  const choose = (chosen: Kind): void => {
    if (chosen !== kind) unsubscribe();
    update({ kind: chosen });
  };
  const total = messages[0]?.number ?? 0;
  return (
    <div class="console">
      <div class="heading">
        <h1>Pub/Sub</h1>
        <Choice label="Kind of subscription" options={KINDS} value={kind} onChange={choose} />
      </div>
      {readable !== undefined && (
        <form class="tools" onSubmit={toggle}>
          <input aria-label="Subscribe to" required disabled={isActive} autocomplete="off" spellcheck={false} value={topic}
            onInput={(event) => update({ topic: event.currentTarget.value })} />
          <button type="submit" class="primary">{isActive ? "Unsubscribe" : "Subscribe"}</button>
        </form>
      )}
      {prefixesWith(channels, "write").length > 0 && <Publisher keyspace={keyspace} name={kind === "shard_channel" ? "SPUBLISH" : "PUBLISH"} />}
      {error && <p class="notice bad" role="alert">{error}</p>}
      {readable !== undefined && <p class="muted">{state} · {many(total, "message")}{total > MOST_MESSAGES && `, of which the last ${MOST_MESSAGES} are shown`}</p>}
      {readable !== undefined && total > 0 && <Table label="Messages" columns={COLUMNS} rows={messages} id={(one) => one.number} />}
    </div>
  );
}

function Publisher({ keyspace, name }: { keyspace: string; name: string }): JSX.Element {
  const [channel, setChannel] = useState("");
  const [message, setMessage] = useState("");
  const [receivers, setReceivers] = useState<number>();
  const change = useChange();
  const publish = (event: Event): void => {
    event.preventDefault();
    void change.run(async () => {
      setReceivers(undefined);
      setReceivers(Number(plain(await command(keyspace, [name, channel, message]))));
    });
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
      <Failed change={change} />
      {receivers !== undefined && <output class="muted">Published to {many(receivers, "subscriber")}.</output>}
    </>
  );
}
