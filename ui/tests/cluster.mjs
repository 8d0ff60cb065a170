// Three real nodes on free ports of this machine, for the tests of the UI and of the Node.js client.

import { execFileSync, spawn } from "node:child_process";
import { mkdtempSync, openSync, readFileSync, rmSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";

const NODES = [1, 2, 3];
const SERVES_WITHIN_MS = 30_000;

/** A port that was free just now; all are held until the last one is found, so that none comes twice. */
async function freePorts(number) {
  const servers = await Promise.all(
    Array.from({ length: number }, () => new Promise((resolve, reject) => {
      const server = createServer();
      server.on("error", reject);
      server.listen(0, "127.0.0.1", () => resolve(server));
    })),
  );
  const ports = servers.map((server) => server.address().port);
  await Promise.all(servers.map((server) => new Promise((resolve) => server.close(resolve))));
  return ports;
}

/** Asks until the answer is yes. */
export async function until(what, withinMs, question) {
  const end = Date.now() + withinMs;
  while (!(await question().catch(() => false))) {
    if (Date.now() > end) throw new Error(`not within ${withinMs} ms: ${what}`);
    // Sleep, because another process is waited for.
    await new Promise((resolve) => setTimeout(resolve, 50));
  }
}

export class Cluster {
  #binary;
  #settings;
  #folder = mkdtempSync(join(tmpdir(), "kvorum-test-"));
  #ports = [];
  #processes = new Map();

  /** The settings are flags without their dashes, for all nodes. */
  constructor(binary, settings = {}) {
    this.#binary = binary;
    this.#settings = settings;
  }

  /** Where something may be kept as long as the cluster is there. */
  path(name) {
    return join(this.#folder, name);
  }

  async start() {
    const ports = await freePorts(NODES.length * 4);
    this.#ports = NODES.map((_, at) => {
      const [resp, grpc, http, peer] = ports.slice(at * 4, at * 4 + 4);
      return { resp, grpc, http, peer };
    });
    NODES.forEach((id) => this.launch(id));
    await Promise.all(NODES.map((id) => this.serves(id)));
  }

  ports(id) {
    return this.#ports[id - 1];
  }

  /** The address of a page of a node's UI. */
  ui(id, page = "") {
    return `http://127.0.0.1:${this.ports(id).http}/ui/#/${page}`;
  }

  /** Settings that a node has beside its ports and peers. */
  settings(_id) {
    return this.#settings;
  }

  /** With another binary, this upgrades the node. */
  launch(id, binary) {
    this.#spawn(id, { "node-num": id, ...this.settings(id) }, binary);
  }

  /** A node without data, which is none of the three; returns its id. */
  gateway() {
    return this.#add({ weight: 0 });
  }

  /** Adds a node to the running cluster; returns its id. */
  join(settings) {
    return this.#add({ peers: undefined, join: `127.0.0.1:${this.ports(1).grpc}`, "node-num": this.#ports.length + 1, ...settings });
  }

  async #add(settings) {
    const [resp, grpc, http, peer] = await freePorts(4);
    const id = this.#ports.push({ resp, grpc, http, peer });
    this.#spawn(id, settings);
    await this.serves(id);
    return id;
  }

  #spawn(id, own, binary = this.#binary) {
    const { resp, grpc, http, peer } = this.ports(id);
    const peers = NODES.map((other) => `${other}=127.0.0.1:${this.ports(other).grpc}`).join(",");
    const flags = {
      "die-with-parent": process.pid, peers, "data-dir": join(this.#folder, `node-${id}`),
      "resp-port": resp, "grpc-port": grpc, "http-port": http, "peer-port": peer, "gossip-port": http,
      ...own,
    };
    const given = Object.entries(flags).flatMap(([name, value]) => (value === undefined ? [] : [`--${name}`, String(value)]));
    const log = openSync(join(this.#folder, `node-${id}.log`), "a");
    // What is meant for the tests is no setting of a server.
    const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith("KVORUM_")));
    const child = spawn(binary, ["server", "--showcase", "--bootstrap-wait=0", ...given], { env, stdio: ["ignore", log, log] });
    this.#processes.set(id, child);
  }

  async serves(id) {
    const ready = async () => (await fetch(`http://127.0.0.1:${this.ports(id).http}/readyz`)).ok;
    await until(`node ${id} serves\n${this.log(id)}`, SERVES_WITHIN_MS, ready);
  }

  log(id) {
    return readFileSync(join(this.#folder, `node-${id}.log`), "utf8").slice(-2000);
  }

  /** Ends a node without a chance to say goodbye. */
  async kill(id) {
    const child = this.#processes.get(id);
    this.#processes.delete(id);
    // A removed node exits by itself.
    if (child.exitCode !== null || child.signalCode !== null) return;
    const ended = new Promise((resolve) => child.once("exit", resolve));
    child.kill("SIGKILL");
    await ended;
  }

  /** Stops a node in the middle of whatever it does, as if its machine hung. */
  pause(id) {
    this.#processes.get(id).kill("SIGSTOP");
  }

  resume(id) {
    this.#processes.get(id).kill("SIGCONT");
  }

  /** What redis-cli says. */
  redis(id, ...words) {
    return execFileSync("redis-cli", ["-p", String(this.ports(id).resp), ...words], { encoding: "utf8" }).trim();
  }

  async stop() {
    await Promise.all([...this.#processes.keys()].map((id) => this.kill(id)));
    rmSync(this.#folder, { recursive: true, force: true });
  }
}
