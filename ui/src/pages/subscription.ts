// The subscription of this tab. It runs until the user ends it or the login ends, whichever page is open.

import { events } from "../api/events";
import { Failure } from "../api/failure";
import { type Reply, plain } from "../api/redis";
import { session } from "../api/session";
import { inPath, ofJson, ofText, shown, visible } from "../bytes";
import { userStore } from "../store";

export const MOST_MESSAGES = 500;
/** Characters that are kept of a message. */
const MOST_SHOWN = 2000;
const RENDER_INTERVAL_MS = 200;

export type Kind = "pattern" | "channel" | "shard_channel";

export interface Message {
  number: number;
  at_ms: number;
  channel: string;
  text: string;
}

export interface Subscription {
  kind: Kind;
  /** Absent until the user has typed or subscribed. */
  topic?: string;
  state: "Not subscribed" | "Subscribing" | "Subscribed";
  /** Newest first. They stay until the next subscription. */
  messages: Message[];
  /** Why it has ended, unless the user ended it. */
  error: string;
}

export const subscription = userStore<Subscription>({ kind: "pattern", state: "Not subscribed", messages: [], error: "" });

let stop: ((error: string) => void) | undefined;

export function update(changed: Partial<Subscription>): void {
  subscription.set({ ...subscription.value, ...changed });
}

export function unsubscribe(): void {
  stop?.("");
}

session.subscribe(() => stop?.("the subscription has ended with the login"));

function excerpt(reply: Reply | undefined): string {
  const isText = typeof reply === "string";
  const whole = isText ? reply : (reply as { base64: string }).base64;
  const start = whole.slice(0, MOST_SHOWN);
  return shown(isText ? ofText(start) : ofJson(undefined, start)) + (start === whole ? "" : " …");
}

export async function subscribe(kind: Kind, topic: string): Promise<void> {
  unsubscribe();
  const ending = new AbortController();
  let messages: Message[] = [];
  let number = 0;
  update({ kind, topic, state: "Subscribing", messages, error: "" });
  // Rendering each message at once would fall behind on a busy channel.
  const timer = window.setInterval(() => messages !== subscription.value.messages && update({ messages }), RENDER_INTERVAL_MS);
  const end = (error: string) => {
    stop = undefined;
    ending.abort();
    window.clearInterval(timer);
    update({ state: "Not subscribed", messages, error });
  };
  stop = end;
  try {
    for await (const replies of events<Reply[]>(`/v1/subscribe?${kind}=${inPath(ofText(topic))}`, ending.signal)) {
      if (ending.signal.aborted) return;
      if (subscription.value.state === "Subscribing") update({ state: "Subscribed" });
      const published = replies.filter(([type]) => plain(type).endsWith("message"));
      number += published.length;
      const added = published.slice(-MOST_MESSAGES).toReversed().map((reply, age) => (
        { number: number - age, at_ms: Date.now(), channel: excerpt(reply.at(-2)), text: excerpt(reply.at(-1)) }
      ));
      if (added.length > 0) messages = [...added, ...messages].slice(0, MOST_MESSAGES);
    }
  } catch (error) {
    if (!ending.signal.aborted) end(error instanceof Failure ? visible(error.message) : "the connection was lost");
  }
}
