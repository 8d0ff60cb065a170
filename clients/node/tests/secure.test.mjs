// A cluster with certificates, users and tokens. KVORUM_BIN names the program.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { get } from "node:https";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";

import { Kvorum } from "kvorum";

import { Cluster, until } from "../../../ui/tests/cluster.mjs";
import { BINARY, example } from "./programs.mjs";

const folder = mkdtempSync(join(tmpdir(), "kvorum-secure-"));
const file = (name) => join(folder, name);
const kvorum = (words, input = "") => execFileSync(BINARY, words, { input, encoding: "utf8" }).trim();

class SecureCluster extends Cluster {
  settings(id) {
    return {
      "tls-ca": file("ca.crt"), "tls-cert": file(`node-${id}.crt`), "tls-key": file(`node-${id}.key`),
      auth: "required", "users-file": file("users.toml"), "jwt-secret-file": file("secret"),
    };
  }

  async serves(id) {
    const options = { ca: readFileSync(file("ca.crt")), agent: false };
    const ready = () => new Promise((resolve, reject) => {
      const asked = get(`https://127.0.0.1:${this.ports(id).http}/readyz`, options, (answer) => {
        answer.resume();
        resolve(answer.statusCode === 200);
      });
      asked.on("error", reject);
    });
    await until(`node ${id} serves`, 30_000, ready).catch((error) => {
      throw new Error(`${error.message}\n${this.log(id)}`);
    });
  }
}

const cluster = new SecureCluster(BINARY);
let nodes;
let tls;
let token;

before(async () => {
  kvorum(["cert", "init", "--dir", folder]);
  for (const id of [1, 2, 3]) {
    kvorum(["cert", "issue", "--dir", folder, "--node", `node-${id}`, "--host", "127.0.0.1,localhost"]);
  }
  kvorum(["user", "add", "ann", "--role", "admin", "--users-file", file("users.toml")], "correct horse\n");
  writeFileSync(file("secret"), "thirty-two bytes that nobody knows\n");
  token = kvorum(["token", "issue", "ann", "--secret-file", file("secret")]);
  tls = { ca: readFileSync(file("ca.crt"), "utf8") };
  await cluster.start();
  nodes = [1, 2, 3].map((id) => `127.0.0.1:${cluster.ports(id).grpc}`);
});

after(async () => {
  await cluster.stop();
  rmSync(folder, { recursive: true, force: true });
});

/** A client that is closed when the test ends. */
function connect(t, options) {
  const db = new Kvorum({ nodes, timeoutMs: 20_000, ...options });
  t.after(() => db.close());
  return db;
}

test("a watch uses the client's certificates and token", async (t) => {
  const watcher = await connect(t, { tls, token }).watch({ key: "k" });
  assert.ok((await watcher.next()).value.cursor);
  await assert.rejects(connect(t, { tls }).watch(), { code: "NOAUTH" });
});

test("a token or a password opens the cluster, by address and by name", async (t) => {
  const db = connect(t, { tls, token: () => `${token}\n` });
  await db.put("k", "v");
  await until("it knows all nodes", 10_000, async () => db.nodes.length === 3);
  const byName = [nodes[0].replace("127.0.0.1", "localhost")];
  const named = connect(t, { tls, user: "ann", password: "correct horse", nodes: byName });
  assert.equal((await named.get("k")).text, "v");
});

test("without the right one nothing is executed", async (t) => {
  await assert.rejects(connect(t, { tls }).put("k", "x"), { code: "NOAUTH", executed: "no" });
  await assert.rejects(connect(t, { tls, token: "a.b.c" }).put("k", "x"), { code: "NOAUTH", executed: "no" });
  assert.equal((await connect(t, { tls, token }).get("k")).text, "v");
});

test("who is not trusted is told nothing", async (t) => {
  const error = { code: "UNREACHABLE", executed: "no" };
  const stranger = connect(t, { tls: true, token, timeoutMs: 1000 });
  await assert.rejects(stranger.get("k"), { ...error, message: /certificate/ });
  await assert.rejects(connect(t, { token, timeoutMs: 1000 }).get("k"), error);
});

test("the example finds certificate and token in files", async () => {
  writeFileSync(file("token.txt"), token);
  const env = {
    KVORUM_ENDPOINT: nodes.join(","), KVORUM_TLS_CA: file("ca.crt"), KVORUM_TOKEN_FILE: file("token.txt"),
    // Node.js does not like how gRPC names servers that are known by an address, and says so once.
    NODE_OPTIONS: "--no-deprecation",
  };
  assert.equal(await example("secure.mjs", env), "visits: 1n\n");
});
