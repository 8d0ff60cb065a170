// Which node holds which version of a key.

import type { JSX } from "preact";

import { get } from "../../api/http";
import { type KeyRef, type Replica, keyPath } from "../../api/keys";
import { many } from "../../format";
import { Loaded } from "../../loaded";
import { Dot } from "../../parts";
import { useQuery } from "../../query";
import { POLL_MS, queryKey } from "./queries";

export function Replicas({ target }: { target: KeyRef }): JSX.Element {
  const query = useQuery(queryKey(target, "replicas"), POLL_MS, (signal) => get<{ replicas: Replica[] }>(keyPath(target, {}, "keys/{key}/replicas"), signal));
  return (
    <>
      <h3>Replicas</h3>
      <Loaded query={query} what="the replicas">{({ replicas }) => <List replicas={replicas} />}</Loaded>
    </>
  );
}

function List({ replicas }: { replicas: Replica[] }): JSX.Element {
  const newest = replicas.map((one) => one.version ?? "").reduce((a, b) => (a > b ? a : b), "");
  return (
    <ul class="replicas">
      {replicas.map((one) => {
        const same = !one.error && (one.version ?? "") === newest;
        return (
          <li key={one.node}>
            <Dot health={one.error ? "bad" : same ? "good" : "warning"} />
            <b>node {one.node}</b>
            <span>{one.error ?? words(one, same)}</span>
            {one.version && <code class="muted">{one.version}</code>}
          </li>
        );
      })}
    </ul>
  );
}

function words(replica: Replica, same: boolean): string {
  const held = replica.type && replica.type !== "string" ? replica.type : many(replica.value_length ?? 0, "byte");
  const what = replica.found ? held : replica.version ? "deleted" : "nothing";
  return same ? what : `${what}, stale`;
}
