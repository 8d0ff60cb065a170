#!/bin/sh
# The tests of the UI: a cluster on free ports, a browser, and nothing left of either.
# KVORUM_BIN names the program; without it the one of target/release is taken.
set -eu
cd "$(dirname "$0")/.."
: "${KVORUM_BIN:=$(realpath "${CARGO_TARGET_DIR:-../target}")/release/kvorum}"
export KVORUM_BIN
for file in pages keys changes evidence tools control regions users logins certificates layout; do
    node --test "tests/$file.test.mjs"
done
