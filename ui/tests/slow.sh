#!/bin/sh
# The tests of the UI that take too long for every change: the layout, the tools that put no data at risk,
# a short run in Firefox, and a cluster of mixed versions.
# KVORUM_BIN names the program, as for run.sh, and KVORUM_OLD_BIN that of the last release.
set -eu
cd "$(dirname "$0")/.."
: "${KVORUM_BIN:=$(realpath "${CARGO_TARGET_DIR:-../target}")/release/kvorum}"
: "${KVORUM_OLD_BIN:?must name the binary of the last release}"
export KVORUM_BIN KVORUM_OLD_BIN
node --test tests/layout.test.mjs
node --test tests/tools.test.mjs
KVORUM_BROWSER=firefox node --test tests/firefox.test.mjs
exec node --test tests/versions.test.mjs
