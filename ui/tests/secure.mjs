// A cluster that asks who people are.

import { execFileSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import { writeFileSync } from "node:fs";

import { Cluster } from "./cluster.mjs";

export const BINARY = process.env.KVORUM_BIN ?? "kvorum";
export const PASSWORD = "correct horse";

/** The headers of a request by this user. */
export const as = (user) => ({ authorization: `Basic ${btoa(`${user}:${PASSWORD}`)}` });

/** Its first user is the administrator `root`. */
export class SecureCluster extends Cluster {
  #binary;

  constructor(binary = BINARY) {
    super(binary);
    this.#binary = binary;
    writeFileSync(this.path("token.secret"), randomBytes(32).toString("hex"), { mode: 0o600 });
    this.kvorum(["user", "add", "root", "--role", "admin"], PASSWORD);
  }

  settings() {
    const secret = this.path("token.secret");
    return { auth: "required", "users-file": this.path("users.toml"), "jwt-secret-file": secret, "cluster-secret-file": secret };
  }

  /** Runs `kvorum` on the file of users. */
  kvorum(words, input = "") {
    return execFileSync(this.#binary, words, { env: { ...process.env, KVORUM_USERS_FILE: this.path("users.toml") }, input, encoding: "utf8" });
  }

  /** What redis-cli says to a user. */
  redisAs(user, password, ...words) {
    return this.redis(1, "--no-auth-warning", "--user", user, "--pass", password, ...words);
  }
}
