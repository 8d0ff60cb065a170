// Adds numbers to a set through a client of ioredis until it is killed.
//
// Usage: failover.cjs sentinel|replica|cluster default|timeouts KEY HOST:PORT...
//
// Prints each acknowledged number with the milliseconds since the previous one. `replica` writes as
// `sentinel` does, and ends unless a replica then has the number.

const assert = require("node:assert/strict");
const { setTimeout } = require("node:timers/promises");
const { Cluster, Redis } = require("ioredis");

const [kind, settings, key, ...addresses] = process.argv.slice(2);
const nodes = addresses.map((word) => word.split(":")).map(([host, port]) => ({ host, port: Number(port) }));
// By default, ioredis waits for a reply without limit.
const timeouts = settings === "timeouts" ? { socketTimeout: 1000, sentinelCommandTimeout: 1000 } : {};

function report(error) {
  console.error(`${key}: ${error}`);
}

function connect(role) {
  const client =
    kind === "cluster"
      ? new Cluster(nodes, { redisOptions: timeouts })
      : new Redis({ sentinels: nodes, name: "mymaster", role, ...timeouts });
  return client.on("error", report);
}

async function main() {
  const master = connect("master");
  const replica = kind === "replica" ? connect("slave") : null;
  let last = performance.now();
  for (let number = 0; ; number++) {
    if ((await master.sadd(key, number).catch(report)) !== undefined) {
      if (replica) {
        assert.equal(await replica.sismember(key, number), 1);
        assert.equal((await replica.role())[0], "slave");
      }
      const now = performance.now();
      console.log(`${number} ${Math.round(now - last)}`);
      last = now;
    }
    await setTimeout(50);
  }
}

main();
