// Watches against a scripted node, for what real ones do only rarely.

import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";

import { Kvorum } from "kvorum";

import { failure, Scripted } from "./scripted.mjs";

const PUT = { kind: "KIND_PUT", key: Buffer.from("k") };
const DONE = { done: true, value: undefined };

/** A client of a node that answers each watch with the next response, and keeps the calls open. */
async function scripted(t, ...responses) {
  const [node, calls] = [new Scripted([]), []];
  node.watches = responses.map((response) => (call) => {
    calls.push(call);
    return response.metadata ? call.emit("error", response) : call.write(response);
  });
  const db = new Kvorum({ nodes: [await node.start()], timeoutMs: 10_000, retriesPerTen: 0 });
  t.after(() => {
    db.close();
    node.stop();
  });
  return { db, node, calls };
}

test("a watch reconnects with its last cursor, outside the retry budget", async (t) => {
  const { db, node, calls } = await scripted(t, { cursor: "1" }, failure("NOTLEADER", "no"), { cursor: "3" });
  const watcher = await db.watch();
  await watcher.next();
  calls[0].write({ cursor: "2" });
  await watcher.next();
  calls[0].end();
  assert.equal((await watcher.next()).value.cursor, "3");
  assert.deepEqual(node.watched.map(({ cursor }) => cursor), ["", "2", "2"]);
});

test("an initial state restarts only before its first event", async (t) => {
  const { db, calls } = await scripted(t, {}, { events: [PUT] });
  const watcher = await db.watch({ initialState: true });
  assert.deepEqual((await watcher.next()).value, { events: [], cursor: undefined });
  calls[0].end();
  assert.equal((await watcher.next()).value.events.length, 1);
  calls[1].end();
  await assert.rejects(watcher.next(), { code: "UNREACHABLE" });
});

test("a large response arrives, and compaction ends the watch", async (t) => {
  const value = Buffer.alloc(20 << 20);
  const events = [{ ...PUT, value }, { kind: "KIND_FLUSH", version: "v", firstSlot: 4, lastSlot: 7 }];
  const { db, calls } = await scripted(t, { events, cursor: "1" });
  const watcher = await db.watch();
  const [put, flush] = (await watcher.next()).value.events;
  assert.ok(put.value.equals(value));
  assert.deepEqual(flush, { kind: "flush", version: "v", firstSlot: 4, lastSlot: 7 });
  calls[0].emit("error", failure("COMPACTED", "no"));
  await assert.rejects(watcher.next(), { code: "COMPACTED", executed: "no" });
  assert.deepEqual(await watcher.next(), DONE);
});

test("every way of closing cancels the call and ends a waiting iteration", async (t) => {
  for (const way of ["close", "return", "signal", "client"]) {
    const { db, calls } = await scripted(t, { cursor: "1" });
    const controller = new AbortController();
    const watcher = await db.watch({ signal: controller.signal });
    await watcher.next();
    const [waiting, cancelled] = [watcher.next(), once(calls[0], "cancelled")];
    if (way === "signal") controller.abort();
    else if (way === "client") db.close();
    else await watcher[way]();
    assert.deepEqual(await waiting, DONE, way);
    await cancelled;
  }
});
