#!/usr/bin/env bash
# Upgrades three real nodes from the last release to this checkout: `just upgrade-e2e`.
#
#   KVORUM_OLD_BIN    the binary of the last release; by default it is built from git, once
#   KVORUM_BIN        the binary to upgrade to; by default the test build of this checkout
#
# Arguments go to the test binary.
set -euo pipefail
checkout="$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)"
KVORUM_OLD_BIN="$("$checkout/scripts/last-release.sh")"
export KVORUM_OLD_BIN

cd "$checkout"
# The whole workspace, so that the features are those of `cargo test` and nothing is built again.
cargo test --workspace --locked --test upgrade -- --test-threads 1 "$@"
