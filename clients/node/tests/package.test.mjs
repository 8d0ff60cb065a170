// The package keeps its released names, and the manifest for installs from git mirrors this one.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { fileURLToPath } from "node:url";

import ts from "typescript";

/** @param {string} relative */
const path = (relative) => fileURLToPath(new URL(relative, import.meta.url));

/**
 * The exports of an entry point and their members, types included.
 * @param {string} entry
 * @returns {string[]}
 */
function publicNames(entry) {
  const file = path(`../dist/${entry}.d.ts`);
  const program = ts.createProgram([file], { noLib: true, types: [] });
  const checker = program.getTypeChecker();
  const module = checker.getSymbolAtLocation(program.getSourceFile(file));
  return checker.getExportsOfModule(module).flatMap((symbol) => {
    const type = checker.getDeclaredTypeOfSymbol(symbol);
    const members = (type.isUnion() ? type.types : [type]).flatMap((variant) => variant.getProperties());
    const suffixes = members.filter(({ name }) => !name.startsWith("#")).map(({ name }) => `.${name}`);
    return ["", ...suffixes].map((suffix) => `${entry} ${symbol.name}${suffix}`);
  });
}

test("released names remain", () => {
  const current = ["index", "a3store"].flatMap(publicNames);
  for (const release of ["b5e232b", "a4e0787"]) {
    const released = readFileSync(path(`../../../tests/e2e/fixtures/${release}/api/node-client.txt`), "utf8");
    assert.deepEqual(released.trim().split("\n").filter((name) => !current.includes(name)), []);
  }
});

test("the manifest at the root of the repository describes the same package", () => {
  const own = JSON.parse(readFileSync(path("../package.json"), "utf8"));
  const root = JSON.parse(readFileSync(path("../../../package.json"), "utf8").replaceAll("clients/node/", ""));
  for (const field of ["name", "version", "license", "engines", "main", "types", "exports", "files", "dependencies"]) {
    assert.deepEqual(root[field], own[field], field);
  }
});
