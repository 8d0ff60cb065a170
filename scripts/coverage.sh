#!/usr/bin/env bash
# Runs all tests, those with real processes as well, with a program that counts which of its lines run,
# and prints how many the tests reach. Needs cargo-llvm-cov, and llvm-profdata and
# llvm-cov of the LLVM that rustc uses (`rustc -vV`): those of rustup's component llvm-tools, or others in
# LLVM_PROFDATA and LLVM_COV.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

# Counting is slow enough; link-time optimisation would only make building slower.
export CARGO_PROFILE_RELEASE_LTO="${CARGO_PROFILE_RELEASE_LTO:-off}"
export CARGO_PROFILE_RELEASE_OPT_LEVEL="${CARGO_PROFILE_RELEASE_OPT_LEVEL:-1}"
# What counts is not what others want to run.
CARGO_TARGET_DIR="$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}/coverage")"
export CARGO_TARGET_DIR
settings="$(cargo llvm-cov show-env --sh)"
eval "$settings"
cargo llvm-cov clean --workspace
cargo build --release --workspace --bins --locked

target="$CARGO_TARGET_DIR"
# A test that fails spoils the figures less than none at all: they are told, then the run fails.
status=0
KVORUM_BIN="$target/release/kvorum" cargo test --release --workspace --locked --no-fail-fast \
    -- --include-ignored || status=$?
# What a process that was killed had begun to write cannot be read; the others can.
cargo llvm-cov report --release --failure-mode all --lcov --output-path "$target/coverage.lcov"
"$target/release/xtask" coverage "$target/coverage.lcov"
exit "$status"
