#!/bin/sh
# The tests of the UI for every change: a cluster on free ports, a browser, and nothing left of either. slow.sh has the others.
# KVORUM_BIN names the program; without it the one of target/release is taken.
set -eu
cd "$(dirname "$0")/.."
: "${KVORUM_BIN:=$(realpath "${CARGO_TARGET_DIR:-../target}")/release/kvorum}"
export KVORUM_BIN
for file in pages keys changes writes evidence control regions users logins certificates; do
    node --test "tests/$file.test.mjs"
done
