// node-redis, ioredis and rate-limiter-flexible with default settings. Arguments: three nodes' ports.

const assert = require("node:assert/strict");
const { EventEmitter, once } = require("node:events");
const { test } = require("node:test");
const { setTimeout } = require("node:timers/promises");
const Redis = require("ioredis");
const { RateLimiterRedis, RateLimiterRes } = require("rate-limiter-flexible");
const { createClient } = require("redis");

const urls = process.argv.slice(2).map((port) => `redis://127.0.0.1:${port}`);

const LIMIT = { timeout: 60_000 };

async function nodeRedis(t) {
  const clients = await Promise.all(urls.map((url) => createClient({ url }).connect()));
  t.after(() => clients.forEach((client) => client.destroy()));
  await clients[0].flushDb();
  return clients;
}

async function ioredis(t) {
  const clients = urls.map((url) => new Redis(url));
  t.after(() => clients.forEach((client) => client.disconnect()));
  await clients[0].flushdb();
  return clients;
}

test("node-redis: transactions, collections and scans", LIMIT, async (t) => {
  const [a, b] = await nodeRedis(t);
  const multi = a.multi().hSet("h", { f: "1" }).hIncrBy("h", "f", 2).sAdd("s", ["x", "y"]);
  assert.deepEqual(await multi.zAdd("z", { score: 1.5, value: "m" }).exec(), [1, 3, 2, 1]);
  assert.deepEqual({ ...(await b.hGetAll("h")) }, { f: "3" });
  assert.deepEqual(await b.zRangeWithScores("z", 0, -1), [{ value: "m", score: 1.5 }]);
  const members = [];
  for await (const page of b.sScanIterator("s")) members.push(...page);
  assert.deepEqual(members.toSorted(), ["x", "y"]);
  assert.equal(await b.eval("return redis.call('hget', KEYS[1], 'f')", { keys: ["h"] }), "3");
});

test("node-redis: a write on another node invalidates the client-side cache", LIMIT, async (t) => {
  const [writer] = await nodeRedis(t);
  await writer.set("k", "0");
  const reader = await createClient({ url: urls[1], RESP: 3, clientSideCache: {} }).connect();
  t.after(() => reader.destroy());
  for (let n = 0; n < 10; n++) {
    while ((await reader.get("k")) !== `${n}`) await setTimeout(1, null, { signal: t.signal });
    assert.equal(await reader.get("k"), `${n}`);
    await writer.incr("k");
  }
  assert.ok(reader.clientSideCache.stats().hitCount >= 5);
});

test("node-redis: pub/sub and blocking pops across nodes", LIMIT, async (t) => {
  const [a, b, c] = await nodeRedis(t);
  const popped = c.blPop("queue", 0);
  const inbox = new EventEmitter();
  const received = once(inbox, "message");
  await a.subscribe("news", (message) => inbox.emit("message", message));
  assert.equal(await b.publish("news", "hello"), 1);
  await b.rPush("queue", await received);
  assert.deepEqual(await popped, { key: "queue", element: "hello" });
});

test("ioredis: pipelines, scripts and consumer groups", LIMIT, async (t) => {
  const [a, b] = await ioredis(t);
  a.defineCommand("push", { numberOfKeys: 1, lua: "return redis.call('rpush', KEYS[1], ARGV[1])" });
  const replies = await a.pipeline().push("l", "x").push("l", "y").lrange("l", 0, -1).exec();
  assert.deepEqual(replies, [[null, 1], [null, 2], [null, ["x", "y"]]]);
  await a.xgroup("CREATE", "x", "group", "$", "MKSTREAM");
  const read = b.xreadgroup("GROUP", "group", "me", "BLOCK", 0, "STREAMS", "x", ">");
  const id = await a.xadd("x", "*", "f", "v");
  assert.deepEqual(await read, [["x", [[id, ["f", "v"]]]]]);
  assert.deepEqual(await a.multi().xack("x", "group", id).xlen("x").exec(), [[null, 1], [null, 1]]);
});

test("ioredis: pub/sub across nodes", LIMIT, async (t) => {
  const [a, b] = await ioredis(t);
  await a.psubscribe("n*");
  const message = once(a, "pmessage");
  assert.equal(await b.publish("news", "hello"), 1);
  assert.deepEqual(await message, ["n*", "news", "hello"]);
});

for (const [name, connect, options] of [
  ["ioredis", ioredis, {}],
  ["node-redis", nodeRedis, { useRedisPackage: true }],
]) {
  test(`rate-limiter-flexible on ${name}: three nodes share one limit`, LIMIT, async (t) => {
    const limiters = (await connect(t)).map(
      (storeClient) => new RateLimiterRedis({ storeClient, points: 25, duration: 600, ...options }),
    );
    const attempts = Array.from({ length: 90 }, (_, n) => limiters[n % 3].consume("user"));
    const refusals = (await Promise.allSettled(attempts)).filter(({ reason }) => reason);
    for (const { reason } of refusals) assert.ok(reason instanceof RateLimiterRes, reason);
    assert.equal(refusals.length, 65);
    assert.equal((await limiters[0].get("user")).consumedPoints, 90);
  });
}
