// A server that answers by a script, to see when the client repeats a request.

import { createRequire } from "node:module";
import { createServer } from "node:net";
import { fileURLToPath } from "node:url";

const require = createRequire(import.meta.url);
const { loadPackageDefinition, Metadata, Server, ServerCredentials, status } = require("@grpc/grpc-js");
const { loadSync } = require("@grpc/proto-loader");

const includeDirs = [fileURLToPath(new URL("../dist/proto", import.meta.url))];
const files = ["kvorum/v1/kv.proto", "kvorum/v1/admin.proto"];
const definitions = loadSync(files, { includeDirs, longs: String, defaults: true, oneofs: true });
const { Admin, Kv } = loadPackageDefinition(definitions).kvorum.v1;

export const VERSION = "0000000000000001-00001001";

/** A failure as nodes send it. */
export function failure(code, executed) {
  const metadata = new Metadata();
  metadata.set("kvorum-code", code);
  metadata.set("kvorum-executed", executed);
  return { code: status.UNAVAILABLE, details: code, metadata };
}

/** In a script: the request is never answered. */
export const SILENCE = Symbol("silence");

/**
 * Answers each request by the next failure of its script. Where that has none, or has ended, it does as its keyspace:
 * an eventual one refuses what has a name.
 */
export class Scripted {
  /** The idempotency key of each request, in their order; empty if it has none. */
  asked = [];
  /** What it says of itself, and how often it did. */
  status = { nodeId: 1, startedS: "1" };
  statuses = 0;
  /** The nodes that it tells of. */
  nodes = [];
  /** Its keyspaces, their partitions (`Layout` is refused without), and the calls that asked for those. */
  keyspaces = [];
  partitions;
  layouts = [];
  /** The request of each watch, and what serves the next ones. */
  watched = [];
  watches = [];
  #server = new Server();

  constructor(script, { eventual = false } = {}) {
    const next = ({ metadata }) => {
      const [key = ""] = metadata.get("idempotency-key");
      this.asked.push(key);
      return script.shift() ?? (eventual && key ? failure("NOTSTRONG", "no") : undefined);
    };
    const written = { version: VERSION, acked: 2, wasLive: false };
    // Every increment fails, and `atomic` is ignored.
    const stepResult = (step) => (step.increment ? { failure: { code: "INVALID", executed: "no" } } : { put: written });
    const unary = (answer) => (call, callback) => {
      const refused = next(call);
      if (refused === SILENCE) return;
      if (refused) callback(refused);
      else callback(null, answer(call.request));
    };
    this.#server.addService(Kv.service, {
      get: unary(({ key }) => ({ found: true, value: key, version: VERSION })),
      put: unary(() => written),
      delete: unary(() => written),
      txn: unary(({ success }) => ({ succeeded: true, results: success.map(stepResult) })),
      // A batch succeeds as a whole; what an eventual keyspace refuses is each write that has a name.
      batch: ({ request, metadata }, callback) => {
        const [key = ""] = metadata.get("idempotency-key");
        this.asked.push(key);
        const refused = { failure: { code: "NOTSTRONG", executed: "no", message: "" } };
        callback(null, { results: request.operations.map(() => (eventual && key ? refused : { put: written })) });
      },
      // Three pages of one item each, with empty pages between them.
      // A scripted failure comes in the place of the second page of a stream.
      scan: (call) => {
        const refused = next(call);
        for (let page = Number(call.request.cursor || 0); page < 5; page += 1) {
          const items = page % 2 === 0 ? [{ key: Buffer.from(`k${page / 2}`), version: VERSION }] : [];
          call.write({ items, cursor: page < 4 ? `${page + 1}` : "" });
          if (refused) return call.emit("error", refused);
        }
        call.end();
      },
      watch: (call) => {
        this.watched.push(call.request);
        this.watches.shift()(call);
      },
    });
    this.#server.addService(Admin.service, {
      status: (_, callback) => {
        this.statuses += 1;
        callback(null, this.status);
      },
      listNodes: (_, callback) => callback(null, { nodes: this.nodes }),
      listKeyspaces: (_, callback) => callback(null, { keyspaces: this.keyspaces }),
      layout: (call, callback) => {
        this.layouts.push(call);
        if (this.partitions === SILENCE) return;
        callback(this.partitions ? null : failure("NOPERM", "no"), { partitions: this.partitions });
      },
    });
  }

  /** Begins to serve, and returns the address. */
  async start() {
    const port = await new Promise((resolve, reject) => {
      const done = (error, bound) => (error ? reject(error) : resolve(bound));
      this.#server.bindAsync("127.0.0.1:0", ServerCredentials.createInsecure(), done);
    });
    return `127.0.0.1:${port}`;
  }

  stop() {
    this.#server.forceShutdown();
  }
}

/** An address where connections are accepted and nothing is ever read, as by a machine that hangs. */
export async function frozen() {
  const sockets = new Set();
  const server = createServer({ pauseOnConnect: true }, (socket) => sockets.add(socket));
  await new Promise((resolve) => server.listen(0, "127.0.0.1", resolve));
  const stop = () => {
    for (const socket of sockets) socket.destroy();
    server.close();
  };
  return { address: `127.0.0.1:${server.address().port}`, stop };
}

/** An address where nobody listens. */
export async function nobody() {
  const { address, stop } = await frozen();
  stop();
  return address;
}
