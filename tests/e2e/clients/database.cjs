// Checks that ioredis, pointed at database 2 on the given port, leaves database 0 alone.

const assert = require("node:assert/strict");
const Redis = require("ioredis");

async function main() {
  const port = Number(process.argv[2]);
  const [zero, two] = [0, 2].map((db) => new Redis({ host: "127.0.0.1", port, db }));
  two.on("error", assert.ifError);
  await zero.set("kept", "0");
  assert.equal(await two.get("kept"), null);
  await two.flushdb();
  await two.watch("a");
  assert.deepEqual(await two.multi().incr("a").incr("b").exec(), [[null, 1], [null, 1]]);
  assert.equal(await two.dbsize(), 2);
  await two.flushdb();
  assert.deepEqual([await zero.keys("*"), await two.keys("*")], [["kept"], []]);
  await Promise.all([zero.quit(), two.quit()]);
}

main();
