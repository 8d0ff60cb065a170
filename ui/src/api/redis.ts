// Redis commands over REST, and their replies as redis-cli prints them.

import { base64, ofJson, ofText, shown } from "../bytes";
import { escape } from "../words";
import { keyspacePath } from "./cluster";
import { send } from "./http";

export type Word = string | Uint8Array;
export type Reply = null | string | { base64: string } | { integer: string } | { status: string } | { error: string } | Reply[];

/** Longer than the server's, whose error says more. */
const TIMEOUT_MS = 35_000;

export async function command(keyspace: string, words: Word[], signal?: AbortSignal): Promise<Reply> {
  const command_base64 = words.map((word) => base64(typeof word === "string" ? ofText(word) : word));
  return (await send<{ reply: Reply }>("POST", `${keyspacePath(keyspace)}/command`, { command_base64 }, { signal, timeoutMs: TIMEOUT_MS })).reply;
}

/** The bytes of a string reply; none for other replies. */
export function bytesOf(reply: Reply | undefined): Uint8Array {
  if (typeof reply === "string") return ofText(reply);
  return ofJson(undefined, reply && "base64" in reply ? reply.base64 : "");
}

/** A string or integer without quotes or a label. */
export function plain(reply: Reply | undefined): string {
  if (typeof reply === "string") return shown(ofText(reply));
  if (!reply) return "–";
  return "integer" in reply ? reply.integer : printed(reply);
}

export function printed(reply: Reply, indent = ""): string {
  if (reply === null) return "(nil)";
  if (typeof reply === "string") return quoted(ofText(reply));
  if ("base64" in reply) return quoted(ofJson(undefined, reply.base64));
  if ("integer" in reply) return `(integer) ${reply.integer}`;
  if ("status" in reply) return plain(reply.status);
  if ("error" in reply) return `(error) ${plain(reply.error)}`;
  const width = `${reply.length}) `.length;
  const lines = reply.map((item, at) => `${at + 1}) `.padStart(width) + printed(item, indent + " ".repeat(width)));
  return lines.join(`\n${indent}`) || "(empty array)";
}

/** A command as it would be typed. */
export function commandLine(words: Uint8Array[]): string {
  return words.map((word) => (/^[^\s"'\\]+$/.test(escape(word)) ? escape(word) : quoted(word))).join(" ");
}

function quoted(bytes: Uint8Array): string {
  return `"${escape(bytes).replaceAll('"', '\\"')}"`;
}
