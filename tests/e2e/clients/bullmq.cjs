// A BullMQ producer and worker with default settings; tests/e2e/job_queues.rs describes the protocol.

const assert = require("node:assert/strict");
const { appendFileSync } = require("node:fs");
const { createInterface } = require("node:readline");
const { Job, Queue, QueueEvents, Worker } = require("bullmq");

const [producerPort, workerPort] = process.argv.slice(2);
const at = (port) => ({ connection: { host: "127.0.0.1", port: Number(port) } });

async function run({ data }) {
  appendFileSync("ran", `${data}\n`);
  return data * 2;
}

async function main() {
  const queue = new Queue("jobs", at(producerPort));
  const events = new QueueEvents("jobs", at(producerPort)).setMaxListeners(0);
  const worker = new Worker("jobs", run, at(workerPort));
  await events.waitUntilReady();
  let next = 1;
  for await (const line of createInterface({ input: process.stdin })) {
    const jobs = [];
    for (const end = next + Number(line); next < end; next++) {
      const options = [{}, {}, { priority: 2 }, { delay: 20 }][next % 4];
      try {
        jobs.push(await queue.add("double", next, options));
        appendFileSync("accepted", `${next}\n`);
      } catch (error) {
        console.error(`job ${next} was not accepted: ${error}`);
      }
    }
    for (const job of jobs) {
      assert.equal(await job.waitUntilFinished(events), job.data * 2);
      assert.equal((await Job.fromId(queue, job.id)).returnvalue, job.data * 2);
    }
  }
  assert.equal(await queue.getFailedCount(), 0);
  await Promise.all([worker.close(), events.close(), queue.close()]);
}

main();
