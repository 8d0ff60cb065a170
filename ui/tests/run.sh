#!/bin/sh
# The tests of the UI: a cluster on free ports, a browser, and nothing left of either.
# KVORUM_BIN names the program; without it the one of target/release is taken.
set -eu
cd "$(dirname "$0")/.."
: "${KVORUM_BIN:=$(realpath "${CARGO_TARGET_DIR:-../target}")/release/kvorum}"
export KVORUM_BIN
node --test tests/pages.test.mjs
node --test tests/keys.test.mjs
node --test tests/control.test.mjs
node --test tests/regions.test.mjs
exec node --test tests/users.test.mjs
