// Requests go to the leader of their key: against scripted servers, and against three real nodes.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { test } from "node:test";

import { Kvorum } from "kvorum";

import { Cluster, until } from "../../../ui/tests/cluster.mjs";
import { slotOf } from "../dist/slot.js";
import { BINARY } from "./programs.mjs";
import { failure, Scripted, SILENCE } from "./scripted.mjs";

const PATIENCE_MS = 20_000;

/** A client of scripted nodes with the ids 1 and up. Partitions of equal size have these leaders. */
async function serve(t, leaders, { count = 3, readConsistency = "lease", ...options } = {}) {
  const size = 16384 / leaders?.length;
  const servers = Array.from({ length: count }, (_, at) => {
    const script = [];
    return Object.assign(new Scripted(script), {
      script,
      status: { nodeId: at + 1, serving: true },
      keyspaces: [{ name: "default", readConsistency }],
      partitions: leaders?.map((leader, n) => ({ firstSlot: n * size, lastSlot: (n + 1) * size - 1, leader })),
    });
  });
  const nodes = await Promise.all(servers.map((server) => server.start()));
  const db = new Kvorum({ nodes: nodes.reverse(), timeoutMs: PATIENCE_MS, ...options });
  t.after(() => {
    db.close();
    for (const server of servers) server.stop();
  });
  /** The ids of the nodes that six such requests go to, as one text. */
  const asked = async (request) => {
    for (const server of servers) server.asked = [];
    for (let n = 0; n < 6; n += 1) await request();
    return servers.flatMap((server, at) => (server.asked.length > 0 ? [at + 1] : [])).join();
  };
  const awaitAsked = (ids, request) => until(`${ids} asked`, PATIENCE_MS, async () => (await asked(request)) === ids);
  return { db, servers, asked, awaitAsked };
}

test("slots match Redis", () => {
  const slots = { foo: 12182, bar: 5061, "": 0, 123456789: 0x31c3, é: 10180, "x{bar}{zap}": 5061 };
  Object.assign(slots, { "foo{}{bar}": 8363, "foo{{bar}}zap": 4015, "foo{bar": 15278, "}{": 12793 });
  for (const [key, slot] of Object.entries(slots)) assert.equal(slotOf(Buffer.from(key)), slot, key);
});

test("a key goes to its leader, and round if that is unknown or no endpoint", async (t) => {
  const { db, asked, awaitAsked } = await serve(t, [0, 2, 3, 7]);
  await awaitAsked("3", () => db.put("foo", "v"));
  await awaitAsked("2", () => db.get("{bar}foo"));
  assert.equal(await asked(() => db.batch(["bar", "foo"].map((key) => ({ op: "delete", key })))), "2");
  assert.equal(await asked(() => db.txn({ else: [{ op: "get", key: "foo" }] })), "3");
  await awaitAsked("1,2,3", () => db.put("{{bar}", "v"));
  await awaitAsked("1,2,3", () => db.put("foo{bar", "v"));
});

test("reads that any replica serves go round", async (t) => {
  const cases = [{ consistency: "follower" }, { consistency: "stale:500" }, { readConsistency: "stale:500" }];
  const check = async (options) => {
    const { db, awaitAsked } = await serve(t, [2], options);
    await awaitAsked("2", () => db.put("k", "v"));
    await awaitAsked("1,2,3", () => db.get("k"));
  };
  await Promise.all(cases.map(check));
});

test("a leader that fails is left out, and the write is retried elsewhere under its name", async (t) => {
  const { db, servers, asked, awaitAsked } = await serve(t, [2]);
  const put = () => db.put("k", "v");
  await awaitAsked("2", put);
  for (const server of servers) server.partitions[0].leader = 3;
  servers[1].script.push(failure("TIMEOUT", "unknown"));
  await asked(put);
  assert.ok([...servers[0].asked, ...servers[2].asked].includes(servers[1].asked[0]));
  await awaitAsked("3", put);
});

test("requests go round where the layout is refused or never comes, and closing cancels the call", async (t) => {
  for (const partitions of [undefined, SILENCE]) {
    const { db, servers, awaitAsked } = await serve(t, undefined);
    for (const server of servers) server.partitions = partitions;
    await awaitAsked("1,2,3", () => db.put("k", "v"));
    const layouts = () => servers.flatMap((server) => server.layouts);
    await until("the layout was asked for", PATIENCE_MS, async () => layouts().length > 0);
    db.close();
    if (partitions) await until("it is cancelled", PATIENCE_MS, async () => layouts().every((one) => one.cancelled));
  }
});

test("a single node is not asked for the layout", async (t) => {
  const { db, servers, asked } = await serve(t, [1], { count: 1 });
  await asked(() => db.put("k", "v"));
  assert.deepEqual(servers[0].layouts, []);
});

test("requests go to the leader, and follow it when it is killed", async (t) => {
  const cluster = new Cluster(BINARY);
  t.after(() => cluster.stop());
  await cluster.start();
  const address = (id) => `127.0.0.1:${cluster.ports(id).grpc}`;
  const page = (id, path) => fetch(`http://127.0.0.1:${cluster.ports(id).http}${path}`);
  const leaderOf = async (keyspace, key, at) =>
    (await (await page(at, `/v1/route?keyspace=${keyspace}&key=${key}`)).json()).leader;
  const calls = async (id) => {
    const series = /^kv_grpc_requests_total\{method="(?:Put|Get|Txn|Batch|Delete)"\} (\d+)$/gm;
    const metrics = await (await page(id, "/metrics")).text();
    return [...metrics.matchAll(series)].reduce((sum, [, count]) => sum + Number(count), 0);
  };
  const create = ["keyspace", "create", "sharded", "--partitions", "16", "--endpoint", address(1)];
  execFileSync(BINARY, create, { env: {}, stdio: "pipe" });
  const clients = Object.entries({ default: [2], sharded: [3, 2, 1] }).map(([keyspace, ids]) => {
    const db = new Kvorum({ nodes: ids.map(address), keyspace, timeoutMs: PATIENCE_MS, retriesPerTen: 10 });
    t.after(() => db.close());
    return { keyspace, db };
  });

  /** Makes one request of each method. */
  const reachesOnlyTheLeader = async (up, { keyspace, db }, key) => {
    const before = await Promise.all(up.map(calls));
    await db.put(key, "1");
    assert.equal((await db.get(key)).text, "1");
    assert.equal(await db.incr(key), 2n);
    await db.batch([{ op: "put", key: `{${key}}:tagged`, value: "v" }]);
    await db.delete(key);
    const after = await Promise.all(up.map(calls));
    const [first, ...others] = up.filter((_, at) => after[at] > before[at]);
    return others.length === 0 && first === (await leaderOf(keyspace, key, first));
  };
  const awaitRouted = async (up) => {
    for (const client of clients) {
      for (const key of "abcdef") {
        // `until` takes a failure for a no, and every request must succeed.
        let failed;
        const question = () => reachesOnlyTheLeader(up, client, key).catch((error) => (failed = error));
        await until(`only the leader of ${key} in ${client.keyspace} is asked`, PATIENCE_MS, question);
        assert.ifError(failed);
      }
    }
  };

  await awaitRouted([1, 2, 3]);
  const victim = await leaderOf("default", "a", 1);
  await cluster.kill(victim);
  await awaitRouted([1, 2, 3].filter((id) => id !== victim));
});
