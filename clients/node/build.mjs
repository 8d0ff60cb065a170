// Builds the package: JavaScript with types, the project's .proto files, and its licences.

import { execFileSync, execSync } from "node:child_process";
import { cpSync, existsSync, rmSync } from "node:fs";
import { fileURLToPath } from "node:url";

process.chdir(fileURLToPath(new URL(".", import.meta.url)));
const tsc = "node_modules/typescript/bin/tsc";

// npm runs `prepare` of a directory dependency without installing its dependencies first. The flags override
// settings inherited from that npm, whose standard output must stay its own.
if (!existsSync(tsc)) {
  const flags = "--prefix=. --include=dev --global=false --dry-run=false --package-lock";
  execSync(`npm ci --ignore-scripts --no-audit --no-fund ${flags}`, { stdio: ["ignore", "ignore", "inherit"] });
}

rmSync("dist", { recursive: true, force: true });
execFileSync(process.execPath, [tsc], { stdio: "inherit" });
for (const directory of ["kv", "kvorum/v1"]) {
  cpSync(`../../crates/proto/proto/${directory}`, `dist/proto/${directory}`, { recursive: true });
}
for (const licence of ["LICENSE-MIT", "LICENSE-APACHE"]) cpSync(`../../${licence}`, licence);
