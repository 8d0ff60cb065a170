// The empty key. Only Redis commands reach it, and they tell no version that an edit could be conditional on.

import type { JSX } from "preact";

import type { KeyRef } from "../../api/keys";
import { command, plain, printed } from "../../api/redis";
import { Loaded } from "../../loaded";
import { KeyName, Panel } from "../../parts";
import { useQuery } from "../../query";
import { to } from "../../route";
import { POLL_MS, queryKey } from "./queries";

/** For each type, the command that reads its beginning, and the arguments after the key. */
const READS: Record<string, [string, ...string[]]> = {
  string: ["GETRANGE", "0", "65535"],
  hash: ["HSCAN", "0"],
  list: ["LRANGE", "0", "49"],
  set: ["SSCAN", "0"],
  zset: ["ZRANGE", "0", "49", "WITHSCORES"],
  stream: ["XRANGE", "-", "+", "COUNT", "50"],
};

export function EmptyKey({ target, back }: { target: KeyRef; back: string }): JSX.Element {
  const { keyspace, name } = target;
  const query = useQuery(queryKey(target, "value"), POLL_MS, async (signal) => {
    const read = READS[plain(await command(keyspace, ["TYPE", name], signal))];
    if (!read) return null;
    const [verb, ...rest] = read;
    return `${keyspace}> ${verb} "" ${rest.join(" ")}\n${printed(await command(keyspace, [verb, name, ...rest], signal))}`;
  });
  return (
    <Panel label="Key" title={<KeyName name={name} />} back={back}>
      <Loaded query={query} what="the key">{(text) => (text ? <pre class="value" tabIndex={0}>{text}</pre> : <p class="notice">This key has no value.</p>)}</Loaded>
      <p class="muted">To read more of this key or to change it, name it <code>""</code> in the <a href={to("console", { ks: keyspace })}>console</a>.</p>
    </Panel>
  );
}
