// Everything the client can do, against three real nodes. KVORUM_BIN names the program.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, before, test } from "node:test";
import { promisify } from "node:util";

import { Kvorum, KvorumError } from "kvorum";
import a3store from "kvorum/a3store";

import { Cluster, until } from "../../../ui/tests/cluster.mjs";
import { BINARY, example, run } from "./programs.mjs";

const PATIENCE_MS = 20_000;

const cluster = new Cluster(BINARY);
const address = (id) => `127.0.0.1:${cluster.ports(id).grpc}`;
const addresses = () => [1, 2, 3].map(address);
/** Clients of a test, closed when it ends. */
const connect = (t, options = {}) => {
  const db = new Kvorum({ nodes: addresses(), timeoutMs: PATIENCE_MS, ...options });
  t.after(() => db.close());
  return db;
};
const knowsAll = (db) => until("it knows all nodes", PATIENCE_MS, async () => db.nodes.length === 3);

before(async () => {
  await cluster.start();
  // Nodes serve before every partition has a leader.
  const db = new Kvorum({ nodes: addresses(), timeoutMs: 600_000 });
  await Promise.all(Array.from({ length: 64 }, (_, key) => db.put(`warm:${key}`, "")));
  db.close();
});

after(() => cluster.stop());

test("the README does what it says", async () => {
  const page = readFileSync(new URL("../README.md", import.meta.url), "utf8");
  const program = [...page.matchAll(/^```js\n(.*?)^```$/gms)].map(([, code]) => code).join("\n");
  const expected = [...program.matchAll(/console\.log.*; \/\/ (.*)$/gm)].map(([, line]) => line);
  assert.ok(expected.length > 5 && program.includes('"127.0.0.1:50051"'));
  const output = await run(["--input-type=module", "--eval", program.replace("127.0.0.1:50051", address(1))]);
  assert.deepEqual(output.trimEnd().split("\n"), expected);
});

test("a collection reports its type, and is not read as a string", async (t) => {
  const db = connect(t);
  assert.equal(cluster.redis(1, "hset", "typed:1", "f", "v"), "1");
  await assert.rejects(db.get("typed:1"), { code: "WRONGTYPE", executed: "no", message: /holds a hash/ });
  await assert.rejects(db.incr("typed:1"), { code: "WRONGTYPE", executed: "no" });
  const header = await db.get("typed:1", { headerOnly: true });
  assert.deepEqual([header.type, header.size], ["hash", 0]);
  assert.equal((await db.scan("typed:").next()).value.type, "hash");
  await assert.rejects(db.cas("typed:1", undefined, "v"), { code: "WRONGTYPE", executed: "no" });
  await db.put("typed:1", "v");
  assert.equal((await db.get("typed:1")).type, "string");
});

test("a long value round-trips", async (t) => {
  const db = connect(t);
  const value = Buffer.alloc(20 << 20, "0123456");
  await db.put("long", value);
  assert.ok((await db.get("long")).value.equals(value));
  await db.delete("long");
});

test("the examples run, and end by themselves", async () => {
  const env = { KVORUM_ENDPOINT: addresses().join(",") };
  assert.match(await example("first.mjs", env), /^stored on [23] disks as version \S+\nhello\n$/);
  const seats = "10 of 11 bought a seat, 10 are on the list\nsold: 10, free: 0\n";
  assert.equal(await example("seats.mjs", env), seats);
  assert.equal(await example("a3store.cjs", env), "PUT { ok: true, message: 'stored' }\nGET Ada\nGET Ada\n");
});

test("values are bytes with a version, and may end", async (t) => {
  const db = connect(t);
  const value = Buffer.from([0, 255, 10]);
  const first = await db.put("bytes", value);
  assert.deepEqual([first.wasLive, first.acked >= 2], [false, true]);
  const item = await db.get("bytes");
  assert.deepEqual([item.key.toString(), item.value, item.version, item.size], ["bytes", value, first.version, 3]);
  assert.equal(item.expiresAt, undefined);
  const second = await db.put("bytes", "grün", { ttlMs: 60_000 });
  assert.ok(second.version > first.version && second.wasLive);
  const { text, expiresAt } = await db.get("bytes", { minVersion: second.version });
  assert.equal(text, "grün");
  assert.ok(Math.abs(expiresAt - Date.now() - 60_000) < 5000, String(expiresAt));
  const header = await db.get("bytes", { headerOnly: true });
  assert.deepEqual([header.value.length, header.size], [0, 5]);
  assert.equal((await db.delete("bytes")).wasLive, true);
  assert.equal((await db.delete("bytes")).wasLive, false);
  assert.equal(await db.get("bytes"), undefined);
});

test("a batch has a result for each operation, in strong and eventual keyspaces", async (t) => {
  for (const keyspace of ["default", "eventual"]) {
    const db = connect(t, { keyspace, consistency: "quorum" });
    const [written, missing, deleted, refused] = await db.batch([
      { op: "put", key: "batch", value: "1" },
      { op: "get", key: "nobody" },
      { op: "delete", key: "nobody" },
      { op: "put", key: "", value: "no key" },
    ]);
    assert.deepEqual([written.wasLive, missing, deleted.wasLive], [false, undefined, false]);
    assert.ok(refused instanceof KvorumError && refused.executed === "no", String(refused));
    assert.equal((await db.get("batch")).text, "1");
  }
});

test("a scan of several pages returns every item once", async (t) => {
  const db = connect(t);
  const keys = Array.from({ length: 2500 }, (_, at) => `page:${at}`);
  await db.batch(keys.map((key) => ({ op: "put", key, value: key })));
  const seen = [];
  for await (const item of db.scan("page:")) {
    assert.equal(item.key.toString(), item.text);
    seen.push(item.text);
  }
  assert.deepEqual(seen.sort(), keys.sort());
  const headers = [];
  for await (const item of db.scan("page:", { limit: 1200, headerOnly: true })) headers.push(item);
  assert.ok(headers.length === 1200 && headers.every(({ value, size }) => value.length === 0 && size > 5));
  // Who leaves early leaves nothing behind that would keep others waiting.
  for await (const item of db.scan("page:")) if (item) break;
});

test("a swap tells what is there instead, and steps that fail do so alone", async (t) => {
  const db = connect(t);
  const first = await db.cas("{s}a", undefined, "1");
  assert.ok(first.swapped);
  const refused = await db.cas("{s}a", undefined, "2");
  assert.deepEqual([refused.swapped, refused.current.text, refused.current.version], [false, "1", first.version]);
  assert.equal((await db.cas("{s}a", first, "word")).swapped, true);
  assert.deepEqual(await db.cas("{s}gone", first, "x"), { swapped: false, current: undefined });
  const { succeeded, results } = await db.txn({
    atomic: false,
    compare: [{ key: "{s}a", value: "word" }, { key: "{s}a", exists: true }],
    then: [
      { op: "increment", key: "{s}a" },
      { op: "increment", key: "{s}n", by: 2n ** 63n - 1n },
      { op: "expire", key: "{s}n", ttlMs: 1000 },
      { op: "expire", key: "{s}gone" },
      { op: "delete", key: "{s}a" },
    ],
  });
  assert.equal(succeeded, true);
  assert.deepEqual([results[0].code, results[0].executed], ["INVALID", "no"]);
  assert.deepEqual(results.slice(1, 4), [9223372036854775807n, true, false]);
  assert.equal(results[4].wasLive, true);
  const acrossSlots = await db.txn({ then: [{ op: "increment", key: "left", by: 1 }, { op: "increment", key: "right", by: 2 }] });
  assert.deepEqual(acrossSlots.results, [1n, 2n]);
  await assert.rejects(connect(t, { keyspace: "eventual" }).incr("n"), { code: "NOTSTRONG", executed: "no" });
});

test("a failed step rolls back an atomic transaction", async (t) => {
  const db = connect(t);
  await db.put("{atomic}word", "abc");
  const steps = ["{atomic}number", "{atomic}word"].map((key) => ({ op: "increment", key }));
  const error = { code: "INVALID", executed: "no", message: /step at index 1/ };
  await assert.rejects(db.txn({ then: steps }), error);
  await assert.rejects(db.txn({ compare: [{ key: "{atomic}word", exists: false }], else: steps }), error);
  assert.equal(await db.get("{atomic}number"), undefined);
  assert.deepEqual((await db.txn({ atomic: true, then: steps.slice(0, 1) })).results, [1n]);
});

test("a client that was told of one node finds the others, and spreads follower reads over all", async (t) => {
  const db = connect(t, { nodes: [address(2).replace("127.0.0.1", "localhost")], consistency: "follower" });
  const asked = async (id) => {
    const metrics = await (await fetch(`http://127.0.0.1:${cluster.ports(id).http}/metrics`)).text();
    return Number(/^kv_grpc_requests_total\{method="Get"\} (\d+)$/m.exec(metrics)?.[1] ?? 0);
  };
  await db.get("k");
  await knowsAll(db);
  assert.deepEqual([...db.nodes].sort(), addresses().sort());
  // The connections to them are made while the first requests run.
  await until("all are asked", PATIENCE_MS, async () => {
    const before = await Promise.all([1, 2, 3].map(asked));
    for (let request = 0; request < 30; request += 1) await db.get("k");
    const after = await Promise.all([1, 2, 3].map(asked));
    return after.every((count, at) => count - before[at] === 10);
  });
});

test("programs of a3.store write at one node and read at the others", async () => {
  const put = promisify(a3store.put);
  const get = promisify(a3store.get);
  assert.deepEqual(await put(address(1), "old", "value"), { ok: true, message: "stored" });
  for (const id of [2, 3]) {
    const answer = await get(address(id), "old");
    assert.deepEqual([answer.found, answer.value, answer.ownId], [true, "value", address(id)]);
    assert.ok(Math.abs(answer.modifiedAt.toNumber() - Date.now()) < 60_000);
  }
  assert.ok(!(await get(address(1), "nobody")).found);
  await assert.rejects(get("127.0.0.1:1", "old"), /ECONNREFUSED/);
});

/** At least so many events of a watcher, and the cursor after them. */
async function take(watcher, count) {
  const events = [];
  for (;;) {
    const { value } = await watcher.next();
    events.push(...value.events);
    if (events.length >= count) return { events, cursor: value.cursor };
  }
}

test("a watch sees puts, deletes and expiries of its key", async (t) => {
  const db = connect(t);
  const watcher = await db.watch({ key: "seen" });
  await db.put("seen:not", "v");
  const { version } = await db.put("seen", "");
  await db.delete("seen");
  await db.put("seen", "v", { ttlMs: 50 });
  const { events } = await take(watcher, 4);
  const key = Buffer.from("seen");
  assert.deepEqual(events[0], { kind: "put", key, version, value: Buffer.alloc(0), type: "string", expiresAt: undefined });
  assert.deepEqual(events.map(({ kind }) => kind), ["put", "delete", "put", "expire"]);
  assert.ok(events[2].expiresAt instanceof Date);
});

test("a watch begins at a cursor, a version or the current state", async (t) => {
  const [db, prefix] = [connect(t), "{begin}"];
  const watcher = await db.watch({ prefix });
  const { version } = await db.put("{begin}a", "1");
  const { cursor } = await take(watcher, 1);
  await db.txn({ then: ["b", "c"].map((name) => ({ op: "put", key: prefix + name, value: name })) });
  for (const start of [{ cursor }, { afterVersion: version }]) {
    const { events } = await take(await db.watch({ prefix, ...start }), 1);
    assert.deepEqual(events.map(({ value }) => `${value}`), ["b", "c"]);
  }
  const state = {};
  for await (const changes of await db.watch({ prefix, initialState: true, headerOnly: true })) {
    for (const { key, value } of changes.events) state[key] = value;
    if (changes.cursor) break;
  }
  assert.deepEqual(state, { "{begin}a": undefined, "{begin}b": undefined, "{begin}c": undefined });
});

test("a wrong watch is refused when it is opened", async (t) => {
  for (const options of [{ key: "" }, { key: "a", prefix: "a" }, { cursor: "nonsense" }]) {
    await assert.rejects(connect(t).watch(options), { code: "INVALID" });
  }
  await assert.rejects(connect(t, { keyspace: "eventual" }).watch(), { code: "NOTSTRONG" });
});

test("a watch outlives a killed node without gap or duplicate", async (t) => {
  const [db, writer] = [connect(t, { nodes: [address(1)] }), connect(t)];
  const watcher = await db.watch({ key: "outlives" });
  await knowsAll(db);
  for (let count = 0; count < 10; count += 1) await writer.incr("outlives");
  const { events } = await take(watcher, 5);
  await cluster.kill(1);
  for (let count = 0; count < 10; count += 1) await writer.incr("outlives");
  events.push(...(await take(watcher, 20 - events.length)).events);
  cluster.launch(1);
  await cluster.serves(1);
  assert.deepEqual(events.map(({ value }) => Number(value)), Array.from({ length: 20 }, (_, at) => at + 1));
});

test("a write to an eventual keyspace ends as unknown when its node hangs, and others go on", async (t) => {
  const db = connect(t, { keyspace: "eventual", timeoutMs: 3000 });
  await db.put("k", "v");
  await knowsAll(db);
  cluster.pause(2);
  t.after(() => cluster.resume(2));
  let error;
  await until("a write meets the node that hangs", PATIENCE_MS, async () => {
    error = await db.put("k", "v").then(() => undefined, (reason) => reason);
    return error !== undefined;
  });
  assert.deepEqual([error.code, error.executed], ["TIMEOUT", "unknown"]);
  await db.put("k", "v");
});

test("what is counted while nodes hang and die is counted once", async (t) => {
  const db = connect(t, { timeoutMs: 10_000, retriesPerTen: 10 });
  await db.get("k");
  await knowsAll(db);
  let sum = 0n;
  for (const fault of [() => cluster.pause(3), () => cluster.resume(3), () => cluster.kill(1)]) {
    const counting = Promise.all(Array.from({ length: 6 }, () => db.incr("{once}")));
    await fault();
    const counts = (await counting).sort((one, other) => Number(one - other));
    assert.deepEqual(counts, Array.from({ length: 6 }, () => (sum += 1n)));
  }
  assert.equal((await db.get("{once}")).text, "18");
  cluster.launch(1);
  await cluster.serves(1);
});
