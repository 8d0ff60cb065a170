// The manifest for installs from git mirrors this one.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { fileURLToPath } from "node:url";

/** @param {string} relative */
const path = (relative) => fileURLToPath(new URL(relative, import.meta.url));

test("the manifest at the root of the repository describes the same package", () => {
  const own = JSON.parse(readFileSync(path("../package.json"), "utf8"));
  const root = JSON.parse(readFileSync(path("../../../package.json"), "utf8").replaceAll("clients/node/", ""));
  for (const field of ["name", "version", "license", "engines", "main", "types", "exports", "files", "dependencies"]) {
    assert.deepEqual(root[field], own[field], field);
  }
});
