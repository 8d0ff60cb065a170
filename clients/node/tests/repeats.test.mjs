// When the client repeats a request and when it must not, against a scripted server.

import assert from "node:assert/strict";
import { test } from "node:test";

import { Kvorum, KvorumError } from "kvorum";

import { until } from "../../../ui/tests/cluster.mjs";
import { failure, frozen, nobody, Scripted, SILENCE } from "./scripted.mjs";

/** A client of a server with a script; both end with the test. */
async function serve(t, script, { eventual, others = [], ...options } = {}) {
  const server = new Scripted(script, { eventual });
  const db = new Kvorum({ nodes: [await server.start(), ...others], ...options });
  t.after(() => {
    db.close();
    server.stop();
  });
  return { server, db };
}

/** The error of a request that must fail. */
async function errorOf(request) {
  const error = await request.then(() => assert.fail("it succeeded"), (error) => error);
  assert.ok(error instanceof KvorumError, String(error));
  return error;
}

test("what was not executed is repeated", async (t) => {
  const { server, db } = await serve(t, [failure("UNAVAILABLE", "no"), failure("OVERLOAD", "no")]);
  assert.equal((await db.put("k", "v")).acked, 2);
  assert.equal(server.asked.length, 3);
});

test("a write to an eventual keyspace whose outcome is unknown is never repeated", async (t) => {
  const { server, db } = await serve(t, [undefined, failure("TIMEOUT", "unknown")], { eventual: true });
  const error = await errorOf(db.put("k", "v"));
  assert.deepEqual([error.code, error.executed], ["TIMEOUT", "unknown"]);
  // Once with a name, which was refused, and once without; from now on the client knows.
  await db.put("k", "v");
  assert.match(server.asked[0], /^"[0-9a-f]{32}"; seq=0$/);
  assert.deepEqual(server.asked.slice(1), ["", ""]);
});

test("a name that is refused shows that no attempt which had it was executed", async (t) => {
  const script = [failure("COORDINATORLOST", "unknown"), undefined, failure("INDEXFULL", "no")];
  const { server, db } = await serve(t, script, { eventual: true });
  const error = await errorOf(db.put("k", "v"));
  assert.deepEqual([error.code, error.executed, server.asked.length], ["INDEXFULL", "no", 3]);
});

test("a batch of which an eventual keyspace refuses the names is sent without", async (t) => {
  const { server, db } = await serve(t, [], { eventual: true });
  for (let round = 0; round < 2; round += 1) {
    const [result] = await db.batch([{ op: "put", key: "k", value: "v" }]);
    assert.equal(result.acked, 2);
  }
  assert.deepEqual(server.asked.slice(1), ["", ""]);
});

test("a write of unknown outcome is repeated under its name, and the next has another", async (t) => {
  const { server, db } = await serve(t, [failure("TIMEOUT", "unknown"), failure("UNAVAILABLE", "no")]);
  await db.put("k", "v");
  await db.put("k", "v");
  const [first, second, third, next] = server.asked;
  assert.ok(first && first === second && first === third);
  assert.equal(next, first.replace("seq=0", "seq=1"));
});

test("writes under way together have sessions of their own", async (t) => {
  const { server, db } = await serve(t, []);
  await db.put("a", "1");
  await Promise.all([db.put("a", "2"), db.put("b", "3")]);
  const [first, ...together] = server.asked.map((name) => name.split(";")[0]);
  assert.ok(together.includes(first) && together[0] !== together[1]);
});

test("a write in doubt stays in doubt when its repetition is refused", async (t) => {
  for (const refusal of ["UNAVAILABLE", "NOPERM"]) {
    const script = [failure("COORDINATORLOST", "unknown"), ...Array(100).fill(failure(refusal, "no"))];
    const { server, db } = await serve(t, script);
    const error = await errorOf(db.put("k", "v"));
    assert.deepEqual([error.code, error.executed], ["COORDINATORLOST", "unknown"]);
    assert.ok(server.asked.length > 1);
  }
});

test("without repetitions a write has no name, and is sent once", async (t) => {
  const { server, db } = await serve(t, [failure("TIMEOUT", "unknown")], { retriesPerTen: 0 });
  assert.equal((await errorOf(db.put("k", "v"))).executed, "unknown");
  assert.deepEqual(server.asked, [""]);
});

test("what is wrong, or forgotten, is not repeated", async (t) => {
  for (const [code, executed] of [["NOKEYSPACE", "no"], ["SESSIONLOST", "unknown"]]) {
    const { server, db } = await serve(t, [failure(code, executed)]);
    const error = await errorOf(db.put("k", "v"));
    assert.deepEqual([error.code, error.executed, server.asked.length], [code, executed, 1]);
  }
});

test("the budget limits repetitions", async (t) => {
  const { server, db } = await serve(t, Array(100).fill(failure("OVERLOAD", "no")), { timeoutMs: 20_000 });
  assert.equal((await errorOf(db.get("k"))).code, "OVERLOAD");
  // The ten that were saved up, and then one for every five requests.
  assert.equal(server.asked.length, 11);
  for (let request = 0; request < 5; request += 1) await errorOf(db.get("k"));
  assert.equal(server.asked.length, 17);
});

test("a node that cannot be reached is passed over, even by writes", async (t) => {
  const { server, db } = await serve(t, [], { others: [await nobody()] });
  for (let request = 0; request < 6; request += 1) await db.put("k", "v");
  assert.equal(server.asked.length, 6);
});

test("without any node a write is not executed, and says why", async () => {
  const address = await nobody();
  const db = new Kvorum({ nodes: [address], timeoutMs: 500 });
  const error = await errorOf(db.put("k", "v"));
  assert.deepEqual([error.code, error.executed], ["UNREACHABLE", "no"]);
  assert.equal(error.message, `cannot connect to ${address}: connect ECONNREFUSED ${address}`);
  db.close();
  assert.match((await errorOf(db.put("k", "v"))).message, /closed/);
});

test("what may be repeated is asked elsewhere when a node hangs, which is then left alone", async (t) => {
  const hung = new Scripted(Array(9).fill(SILENCE));
  t.after(() => hung.stop());
  const { server, db } = await serve(t, [], { others: [await hung.start()], timeoutMs: 2000 });
  for (let request = 0; request < 9; request += 1) await db.put("k", "v");
  assert.deepEqual([server.asked.length, hung.asked.length], [9, 1]);
  assert.ok(server.asked.includes(hung.asked[0]));
});

test("a node that accepts connections and says nothing keeps nobody waiting", async (t) => {
  const hung = await frozen();
  t.after(hung.stop);
  const { server, db } = await serve(t, [], { others: [hung.address] });
  const began = performance.now();
  for (let request = 0; request < 4; request += 1) await db.put("k", "v");
  assert.equal(server.asked.length, 4);
  assert.ok(performance.now() - began < 900);
});

test("the addresses that a node tells are taken over only if it is found at its own", async (t) => {
  const other = new Scripted([]);
  t.after(() => other.stop());
  const told = await other.start();
  const [host, grpcPort] = told.split(":");
  for (const [startedS, isSame] of [["2", false], ["1", true]]) {
    const { server, db } = await serve(t, []);
    server.nodes = [
      { id: 1, host, grpcPort },
      { id: 2, host: "::1", grpcPort: 7 },
      { id: 3, host, grpcPort: 9, state: "down" },
    ];
    other.status = { nodeId: 1, startedS };
    const [given] = db.nodes;
    const before = other.statuses;
    await db.put("k", "v");
    await until("the other node was asked who it is", 10_000, async () => other.statuses > before);
    // Its answer is there before those to later requests.
    for (let request = 0; request < 3; request += 1) await db.put("k", "v");
    assert.deepEqual(db.nodes, isSame ? [told, "[::1]:7"] : [given]);
  }
});

test("a scan goes on where a broken stream ended, and returns no more than its limit", async (t) => {
  const { server, db } = await serve(t, [failure("COORDINATORLOST", "no")]);
  const keys = [];
  for await (const { key } of db.scan("k")) keys.push(key.toString());
  assert.deepEqual(keys, ["k0", "k1", "k2"]);
  assert.equal(server.asked.length, 2);
  keys.length = 0;
  for await (const { key } of db.scan("k", { limit: 2 })) keys.push(key.toString());
  assert.deepEqual(keys, ["k0", "k1"]);
});

test("options and arguments that make no sense are named", async (t) => {
  const refused = (options, text) => assert.throws(() => new Kvorum(options), { code: "INVALID", message: text });
  refused({ nodes: [] }, /at least one node/);
  refused({ nodes: ["http://127.0.0.1:1"] }, /"http:\/\/127.0.0.1:1"/);
  refused({ nodes: ["a:1"], timeoutMs: 600_001 }, /600000/);
  refused({ nodes: ["a:1"], consistency: "stale" }, /"stale" is no consistency/);
  const { server, db } = await serve(t, []);
  const wrong = [db.put("k", "v", { ttlMs: 0 }), db.incr("n", 2n ** 63n), db.incr("n", 0.5)];
  for (const request of [...wrong, db.scan("", { limit: 0 }).next()]) {
    assert.deepEqual([(await errorOf(request)).code, server.asked.length], ["INVALID", 0]);
  }
});

test("a node that ignores atomic is not taken for success", async (t) => {
  const { db } = await serve(t, []);
  const error = await errorOf(db.txn({ atomic: true, then: [{ op: "increment", key: "k" }] }));
  assert.deepEqual([error.code, error.executed], ["BROKEN", "unknown"]);
});
