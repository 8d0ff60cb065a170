// Uses ioredis's Cluster on the given ports until it is killed or a check fails.
// Prints a line for each round in which the masters' KEYS add up exactly.

const assert = require("node:assert/strict");
const { setTimeout } = require("node:timers/promises");
const { Cluster } = require("ioredis");

async function main() {
  const nodes = process.argv.slice(2).map((port) => ({ host: "127.0.0.1", port: Number(port) }));
  const client = new Cluster(nodes, { maxRedirections: 100 });
  const keys = Array.from({ length: 40 }, (_, number) => `js:${number}`).toSorted();
  for (let round = 0; ; round++) {
    await Promise.all(keys.map((key) => client.set(key, round)));
    for (const key of keys) assert.equal(await client.get(key), String(round));
    // A command for a named node is not retried.
    const lists = client.nodes("master").map((node) => node.keys("js:*").catch(() => []));
    if ((await Promise.all(lists)).flat().toSorted().join() === keys.join()) console.log(round);
    await setTimeout(50);
  }
}

main();
